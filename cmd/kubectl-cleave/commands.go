package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/internal/shell"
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
	var debug kubectl.DebugOptions
	rules, overrides := clientcmd.NewDefaultClientConfigLoadingRules(), &clientcmd.ConfigOverrides{}
	cmd := &cobra.Command{
		Use:   "kubectl-cleave [NODE]",
		Short: "Show the disks of all nodes, or the status of one",
		Long: `Show the disks of all nodes, the closest to eviction first. With NODE, show
"cleave status" of that node: which disk is short, who fills it, and what
happens next.

Where cleave's Helm chart is installed, it asks the chart's pods, for which the
role cleave-viewer has the rights. Without the chart, the list has the kubelets'
figures, and a question about one node or pod starts a short-lived pod there.
That pod has root's rights on the node, pulls no image, and also starts under
DiskPressure. It only reads, except for "prune".`,
		Args: cobra.MaximumNArgs(1), Version: version, SilenceUsage: true, SilenceErrors: true,
		Annotations:       map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl cleave"},
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	flags := cmd.PersistentFlags()
	flags.StringVar(&rules.ExplicitPath, "kubeconfig", "", "the kubeconfig `file`")
	flags.StringVar(&overrides.CurrentContext, "context", "", "the kubeconfig's `context`")
	flags.StringVar(&overrides.AuthInfo.Impersonate, "as", "", "the `user` to impersonate")
	flags.StringVarP(&overrides.Context.Namespace, "namespace", "n", "", "the `namespace` of POD, or of what to list")
	flags.StringVar(&chart, "cleave-namespace", "cleave", "the `namespace` of the Helm chart")
	flags.StringVar(&debug.Namespace, "debug-namespace", "", "the `namespace` of the short-lived pod; default: kube-system, or for prune the chart's")
	flags.StringVar(&debug.Image, "image", "", "cleave's `image` for the short-lived pod, or with --program any image; default: one that the node has")
	flags.StringVar(&debug.Program, "program", "", "the `file` of cleave that is sent to the short-lived pod; default: the one beside this plugin or in PATH")
	flags.BoolVar(&debug.Always, "debug-pod", false, "start the short-lived pod even if the chart has a pod on the node")
	all := cmd.Flags().BoolP("all", "a", false, "with NODE: also show the layout, each disk by kind of data, and the largest pods")
	cmd.Flags().StringVarP(&output, "output", "o", "text", "text or json")
	cmd.ValidArgsFunction = s.complete("nodes")
	cmd.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		cmd.SetOut(page.NewWriter(cmd.OutOrStdout())) // a node's answer must not control the terminal
		if cmd.Name() == "help" || cmd.Name() == cobra.ShellCompRequestCmd {
			return nil
		}
		if output != "text" && output != "json" {
			return fmt.Errorf("--output %q: choose text or json", output)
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
		config.QPS, config.WarningHandler = -1, rest.NoWarnings{} // it limits its own calls, and says what its pod may do
		s.Cluster, err = kubectl.Connect(config, chart)
		debug.Notice = page.NewWriter(cmd.ErrOrStderr())
		s.Debug, s.JSON = debug, output == "json"
		s.KubectlFlags = given(cmd, "kubeconfig", "context", "as")
		s.PluginFlags = given(cmd, "cleave-namespace", "debug-namespace", "image", "program")
		return err
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return s.Status(cmd.Context(), cmd.OutOrStdout(), nodeName(args[0]), *all)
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
	pods, du, explain, view := s.pods(), s.du(), s.explain(), s.view()
	pods.Flags().AddFlag(cmd.Flags().Lookup("output"))
	du.Flags().AddFlag(cmd.Flags().Lookup("output"))
	explain.Flags().AddFlag(cmd.Flags().Lookup("output"))
	du.ValidArgsFunction, explain.ValidArgsFunction, view.ValidArgsFunction = s.complete("pods"), s.complete("pods"), s.complete("nodes")
	requests := s.requests()
	requests.Flags().AddFlag(cmd.Flags().Lookup("output"))
	cmd.AddCommand(pods, requests, s.prune(), du, explain, view, s.rollout())
	return cmd
}

// given returns the words of those flags that the command line has.
func given(cmd *cobra.Command, names ...string) (words []string) {
	for _, name := range names {
		if f := cmd.Flag(name); f.Changed {
			words = append(words, "--"+name, f.Value.String())
		}
	}
	return words
}

// one accepts one argument, and otherwise asks for it.
func one(what, hint string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return fmt.Errorf("name one %s: %s", what, hint)
		}
		return nil
	}
}

// nodeName also takes what `kubectl get nodes -o name` prints.
func nodeName(arg string) string { return strings.TrimPrefix(arg, "node/") }

func nodeFlag(cmd *cobra.Command) *string {
	return cmd.Flags().String("node", "", "the pod's `node`, if the pod is gone or you lack the right to get it")
}

func (s *session) du() *cobra.Command {
	cmd := &cobra.Command{Use: "du [NAMESPACE/]POD[/CONTAINER]", Short: "Find the largest folders and files of a pod", Args: one("pod", "`kubectl cleave NODE` lists the largest")}
	node := nodeFlag(cmd)
	top := cmd.Flags().Int("top", 10, "how many folders and files to list for each volume, layer and log folder")
	inodes := cmd.Flags().Bool("inodes", false, "sort by inodes instead of bytes")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if strings.HasPrefix(args[0], "/") || strings.HasPrefix(args[0], ".") {
			return fmt.Errorf("du takes a pod here: for a folder, run `cleave du %s` on the node", shell.Quote(args[0]))
		}
		p, names := kubectl.Pod{Namespace: s.namespace, Node: *node}, strings.SplitN(args[0], "/", 3)
		if len(names) == 3 {
			p.Namespace, names = names[0], names[1:]
		}
		p.Name = names[0]
		return s.Du(cmd.Context(), cmd.OutOrStdout(), p, strings.Join(names[1:], ""), *top, *inodes)
	}
	return cmd
}

func (s *session) explain() *cobra.Command {
	cmd := &cobra.Command{
		Use: "explain [NAMESPACE/]POD", Short: "Say why a pod was evicted, or where it ranks for eviction", Args: one("pod", "`kubectl get events --field-selector reason=Evicted` lists the evicted ones"),
		Long: `Say why a pod was evicted or rejected, whether it was the cause or a bystander,
and what to change. That needs only the role "view" in the pod's namespace, and
starts no pod. It also works if the pod or its node is gone, for as long as the
events last: by default an hour.

With more rights it adds the node's other pods, and with the chart or
--debug-pod the kubelet's journal and the disks.

For a pod that was not evicted it asks the node for the pod's rank. --output
json has only evictions.`,
		Example: "  kubectl cleave explain executor-4 -n spark",
	}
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
	cmd := &cobra.Command{Use: "view NODE", Short: "Show a node's disks in your browser", Args: one("node", "`kubectl cleave` lists them")}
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
