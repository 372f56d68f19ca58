package main

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// arguments are those of the command line. kubectl completes a plugin's by running it under another name.
func arguments() []string {
	if strings.HasPrefix(filepath.Base(os.Args[0]), "kubectl_complete-") {
		return append([]string{cobra.ShellCompRequestCmd}, os.Args[1:]...)
	}
	return os.Args[1:]
}

// complete completes the one argument with the names of "nodes" or "pods".
func (s *session) complete(resource string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 || cmd.Root().PersistentPreRunE(cmd, nil) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		namespace, prefix := "", ""
		if resource == "pods" {
			namespace = s.namespace
			if before, _, ok := strings.Cut(typed, "/"); ok {
				namespace, prefix = before, before+"/"
			}
		}
		var names []string
		for _, name := range s.Names(cmd.Context(), namespace, resource) {
			if strings.HasPrefix(prefix+name, typed) {
				names = append(names, prefix+name)
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}
