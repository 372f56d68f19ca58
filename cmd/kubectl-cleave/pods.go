package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kubectl"
)

func (s *session) pods() *cobra.Command {
	cmd := &cobra.Command{
		Use: "pods", Short: "List pods by disk usage, with their requests and limits", Args: cobra.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		Long: `List the pods of a namespace by disk usage, the largest first.

  EPHEMERAL      writable layers, logs and emptyDirs, as the kubelet counts them
  NEAREST LIMIT  the used share of the pod's, a container's or an emptyDir's
                 limit; above 100% the kubelet evicts the pod
  HELD           what deleting the pod frees, including dead containers and
                 deleted files that are still open
  CLAIMS         its PersistentVolumeClaims on the node's disks

"?" is unknown, and "-" is not set. Without cleave's chart the figures are the
kubelets', which lack HELD and CLAIMS. It starts no pod.`,
	}
	all := cmd.Flags().BoolP("all-namespaces", "A", false, "list the pods of all namespaces")
	selector := cmd.Flags().StringP("selector", "l", "", "list only the pods that match a label `selector`")
	by := cmd.Flags().String("sort-by", "disk", "the `order`: "+kubectl.PodOrders)
	volumes := cmd.Flags().Bool("volumes", false, "list each emptyDir and claim of the pods")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		order, err := kubectl.PodOrder(*by)
		if err != nil {
			return err
		}
		namespace, where := s.namespace, " in namespace "+s.namespace
		if *all {
			namespace, where = "", ""
		}
		pods, err := s.Pods(cmd.Context(), namespace, *selector)
		switch slices.SortFunc(pods, order); {
		case err != nil:
			return err
		case s.JSON:
			return termtext.JSON(cmd.OutOrStdout(), pods)
		case len(pods) == 0:
			fmt.Fprintf(s.Debug.Notice, "No pods found%s.\n", where)
			return nil
		}
		return pods.WriteText(cmd.OutOrStdout(), *all, *volumes)
	}
	return cmd
}
