package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/kubectl"
)

// session is the cluster and the namespace that the flags and the kubeconfig name.
type session struct {
	*kubectl.Cluster
	namespace string
}

func root() *cobra.Command {
	var s session
	var chart, output string
	rules, overrides := clientcmd.NewDefaultClientConfigLoadingRules(), &clientcmd.ConfigOverrides{}
	cmd := &cobra.Command{
		Use:   "kubectl-cleave [NODE]",
		Short: "Show the disks of all nodes, the fullest first, or the status of one",
		Long: `Show the disks of all nodes, the fullest first. With NODE, show "cleave status"
of that node. It asks the pods of cleave's Helm chart through port-forwards, for
which the role cleave-viewer has the rights.`,
		Args: cobra.MaximumNArgs(1), Version: version, SilenceUsage: true, SilenceErrors: true,
		Annotations:       map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl cleave"},
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	flags := cmd.PersistentFlags()
	flags.StringVar(&rules.ExplicitPath, "kubeconfig", "", "the kubeconfig `file`")
	flags.StringVar(&overrides.CurrentContext, "context", "", "the kubeconfig's `context`")
	flags.StringVar(&overrides.AuthInfo.Impersonate, "as", "", "the `user` to impersonate")
	flags.StringVarP(&overrides.Context.Namespace, "namespace", "n", "", "the `namespace` of POD")
	flags.StringVar(&chart, "cleave-namespace", "cleave", "the `namespace` of the Helm chart")
	cmd.Flags().StringVarP(&output, "output", "o", "text", "for all nodes: text or json")
	cmd.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		cmd.SetOut(page.NewWriter(cmd.OutOrStdout())) // a node's answer must not control the terminal
		if cmd.Name() == "help" {
			return nil
		}
		loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
		config, err := loader.ClientConfig()
		if clientcmd.IsEmptyConfig(err) {
			return errors.New("no cluster is configured: set KUBECONFIG, or give --kubeconfig")
		}
		if err == nil {
			s.namespace, _, err = loader.Namespace()
		}
		if err != nil {
			return fmt.Errorf("read the kubeconfig: %w", err)
		}
		s.Cluster, err = kubectl.Connect(config, chart)
		return err
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if output != "text" && (output != "json" || len(args) > 0) {
			return fmt.Errorf("--output %q: choose text, or for all nodes json", output)
		}
		if len(args) > 0 {
			return s.Status(cmd.Context(), cmd.OutOrStdout(), nodeName(args[0]))
		}
		nodes, err := s.Disks(cmd.Context())
		switch {
		case err != nil:
			return err
		case output == "json":
			return page.JSON(cmd.OutOrStdout(), nodes)
		}
		return nodes.WriteText(cmd.OutOrStdout())
	}
	cmd.AddCommand(s.du(), s.explain(), s.view(), s.rollout())
	return cmd
}

// nodeName also takes what `kubectl get nodes -o name` prints.
func nodeName(arg string) string { return strings.TrimPrefix(arg, "node/") }

func nodeFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("node", "", "the pod's `node`, if the pod is gone or you may not get it")
}

func (s *session) du() *cobra.Command {
	cmd := &cobra.Command{Use: "du POD[/CONTAINER]", Short: "Find the largest folders and files of a pod", Args: cobra.ExactArgs(1)}
	node := nodeFlag(cmd)
	top := cmd.Flags().Int("top", 10, "how many folders and files to list for each volume, layer and log folder")
	inodes := cmd.Flags().Bool("inodes", false, "sort by inodes instead of bytes")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, container, _ := strings.Cut(args[0], "/")
		return s.Du(cmd.Context(), cmd.OutOrStdout(), kubectl.Pod{Namespace: s.namespace, Name: name, Node: *node}, container, *top, *inodes)
	}
	return cmd
}

func (s *session) explain() *cobra.Command {
	cmd := &cobra.Command{Use: "explain [NAMESPACE/]POD", Short: "Say where a pod ranks for eviction, or why it was evicted", Args: cobra.ExactArgs(1)}
	node := nodeFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p := kubectl.Pod{Namespace: s.namespace, Name: args[0], Node: *node}
		if namespace, name, ok := strings.Cut(args[0], "/"); ok {
			p.Namespace, p.Name = namespace, name
		}
		return s.Explain(cmd.Context(), cmd.OutOrStdout(), p)
	}
	return cmd
}

func (s *session) view() *cobra.Command {
	cmd := &cobra.Command{Use: "view NODE", Short: "Serve a node's page on this machine", Args: cobra.ExactArgs(1)}
	port := cmd.Flags().Int("port", 0, "the local port; 0 takes a free one")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return s.View(cmd.Context(), cmd.OutOrStdout(), nodeName(args[0]), *port)
	}
	return cmd
}

func (s *session) rollout() *cobra.Command {
	cmd := &cobra.Command{Use: "rollout", Short: "Show which nodes are changing, and which have stopped the roll-out", Args: cobra.NoArgs}
	resume := cmd.Flags().Bool("resume", false, "let the roll-out go on after a failure")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return s.Rollout(cmd.Context(), cmd.OutOrStdout(), *resume)
	}
	return cmd
}
