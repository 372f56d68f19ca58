package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cleave-cri/cleave/internal/api/inspect"
)

// namespaceFlag adds --namespace to a command that takes a pod.
func namespaceFlag(cmd *cobra.Command, s *settings, namespace *string) {
	cmd.Flags().StringVarP(namespace, "namespace", "n", "", "the pod's `namespace`; needed if several namespaces have a pod of that name")
	completeFlag(cmd, "namespace", func(cmd *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
		for _, pod := range s.pods(cmd) {
			namespace, _, _ := strings.Cut(pod, "/")
			names = append(names, namespace)
		}
		return slices.Compact(names), cobra.ShellCompDirectiveNoFileComp
	})
}

func completeFlag(cmd *cobra.Command, name string, complete cobra.CompletionFunc) {
	_ = cmd.RegisterFlagCompletionFunc(name, complete) //nolint:errcheck // the caller has just made the flag
}

// inNamespace is NAMESPACE/NAME of a pod that may be given with --namespace.
func inNamespace(pod, namespace string) (string, error) {
	switch own, _, qualified := strings.Cut(pod, "/"); {
	case namespace == "" || qualified && own == namespace:
		return pod, nil
	case pod == "":
		return "", fmt.Errorf("--namespace %s: name a pod of it, too", namespace)
	case qualified:
		return "", fmt.Errorf("pod %s is not in namespace %s: name the namespace once", pod, namespace)
	}
	return namespace + "/" + pod, nil
}

// pods are NAMESPACE/NAME of this node's pods, in order.
func (s *settings) pods(cmd *cobra.Command) []string {
	cfg, err := s.load()
	if err != nil {
		return nil
	}
	return inspect.PodNames(cmd.Context(), cfg, s.fixedRuntime())
}

// completePods completes the name of a pod: within the namespace of the flag, else with or without its namespace.
func completePods(s *settings, namespace *string, directive cobra.ShellCompDirective) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) (names []string, _ cobra.ShellCompDirective) {
		for _, pod := range s.pods(cmd) {
			switch own, name, _ := strings.Cut(pod, "/"); {
			case *namespace != "" && own != *namespace:
			case strings.HasPrefix(name, typed):
				names = append(names, name)
			case strings.HasPrefix(pod, typed):
				names = append(names, pod)
			}
		}
		return names, directive
	}
}

// firstOnly completes only a command's first argument.
func firstOnly(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return complete(cmd, args, typed)
	}
}
