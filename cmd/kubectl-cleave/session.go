package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kubectl"
)

// session is the cluster and the namespace that the flags and the kubeconfig name.
type session struct {
	*kubectl.Cluster
	namespace string
	// advice has the flags that printed commands repeat.
	advice gateway.Advice

	// connection has the flags that kubectl has too, and own the plugin's. They set the fields below.
	connection, own *pflag.FlagSet
	rules           *clientcmd.ClientConfigLoadingRules
	overrides       clientcmd.ConfigOverrides
	extra           []string
	chart, output   string
	debug           kubectl.DebugOptions
}

// addFlags adds the flags of all commands.
func (s *session) addFlags(flags *pflag.FlagSet) {
	s.rules, s.connection, s.own = clientcmd.NewDefaultClientConfigLoadingRules(), pflag.NewFlagSet("", pflag.ContinueOnError), pflag.NewFlagSet("", pflag.ContinueOnError)
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ClusterOverrideFlags.APIServer.ShortName = "s"
	clientcmd.BindOverrideFlags(&s.overrides, s.connection, names)
	s.connection.StringVar(&s.rules.ExplicitPath, "kubeconfig", "", "")
	s.connection.StringArrayVar(&s.extra, "as-user-extra", nil, "")
	s.connection.String("cache-dir", "", "") // the plugin caches nothing
	shown := map[string]string{
		"kubeconfig": "the kubeconfig `file`", "context": "the kubeconfig's `context`", "as": "the `user` to impersonate",
		"namespace": "the `namespace` of POD, or of what to list",
	}
	s.connection.VisitAll(func(f *pflag.Flag) { f.Usage, f.Hidden = shown[f.Name], shown[f.Name] == "" })
	s.own.StringVar(&s.chart, "cleave-namespace", "cleave", "the `namespace` of the Helm chart")
	s.own.StringVar(&s.debug.Namespace, "debug-namespace", "", "the `namespace` of the short-lived pod; default: kube-system, or for prune the chart's")
	s.own.StringVar(&s.debug.Image, "image", "", "cleave's `image` for the short-lived pod, or with --program any image; default: one that the node has")
	s.own.StringVar(&s.debug.Program, "program", "", "the `file` of cleave that is sent to the short-lived pod; default: the one beside this plugin or in PATH")
	s.own.BoolVar(&s.debug.Overcommit, "overcommit-memory", false, "let the short-lived pod request no memory, on a node whose memory is all requested")
	flags.AddFlagSet(s.connection)
	flags.AddFlagSet(s.own)
	flags.BoolVar(&s.debug.Always, "debug-pod", false, "start the short-lived pod even if the chart has a pod on the node")
}

// connect runs before each command.
func (s *session) connect(cmd *cobra.Command, _ []string) error {
	cmd.SetOut(termtext.NewWriter(cmd.OutOrStdout())) // a node's answer must not control the terminal
	if cmd.Name() == "help" || cmd.Name() == cobra.ShellCompRequestCmd {
		return nil
	}
	if s.output != "text" && s.output != "json" && s.output != "yaml" {
		return fmt.Errorf("--output %q: choose text, json or yaml", s.output)
	}
	s.advice = gateway.Advice{KubectlFlags: given(s.connection), PluginFlags: given(s.own)}
	s.overrides.AuthInfo.ImpersonateUserExtra = map[string][]string{}
	for _, pair := range s.extra {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("--as-user-extra %q: give KEY=VALUE", pair)
		}
		s.overrides.AuthInfo.ImpersonateUserExtra[key] = append(s.overrides.AuthInfo.ImpersonateUserExtra[key], value)
	}
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(s.rules, &s.overrides)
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
	s.Cluster, err = kubectl.Connect(config, s.chart)
	s.Debug, s.JSON = s.debug, s.output != "text"
	s.Debug.Notice = repeating{termtext.NewWriter(cmd.ErrOrStderr()), s.advice}
	s.KubectlFlags, s.PluginFlags = s.advice.KubectlFlags, s.advice.PluginFlags
	return err
}

// redacted stands for a secret. A command that lacked the flag would run as the kubeconfig's user.
const redacted = "REDACTED"

// userInfo matches a URL up to the end of its user and password.
var userInfo = regexp.MustCompile(`^(\w+://)?.*@`)

// given returns the words of the flags that the command line has, without secrets.
func given(flags *pflag.FlagSet) (words []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		name, value := "--"+f.Name, f.Value.String()
		switch list, isList := f.Value.(pflag.SliceValue); {
		case !f.Changed, f.Name == clientcmd.FlagNamespace: // a printed command names its own
		case isList:
			for _, value := range list.GetSlice() {
				words = append(words, name, value)
			}
		case f.NoOptDefVal == value && value != "":
			words = append(words, name)
		case f.NoOptDefVal != "":
			words = append(words, name+"="+value)
		case f.Name == clientcmd.FlagBearerToken, f.Name == clientcmd.FlagPassword:
			words = append(words, name, redacted)
		case f.Name == clientcmd.FlagAPIServer, f.Name == clientcmd.FlagProxyURL:
			words = append(words, name, userInfo.ReplaceAllString(value, "${1}"+redacted+"@"))
		default:
			words = append(words, name, value)
		}
	})
	return words
}

// repeating adds the user's flags to the commands in each text that is written.
type repeating struct {
	next   io.Writer
	advice gateway.Advice
}

func (r repeating) Write(b []byte) (int, error) {
	_, err := io.WriteString(r.next, r.advice.RepeatIn(string(b)))
	return len(b), err
}

// withOutput adds --output to a command that writes text, or JSON if the session says so.
func (s *session) withOutput(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().StringVarP(&s.output, "output", "o", "text", "text, json or yaml")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var answer bytes.Buffer
		out := cmd.OutOrStdout()
		cmd.SetOut(&answer)
		failed := run(cmd, args)
		var err error
		switch {
		case answer.Len() == 0:
		case s.output == "yaml":
			err = termtext.YAML(out, json.RawMessage(answer.Bytes()))
		case s.output == "json":
			_, err = answer.WriteTo(out)
		default:
			_, err = answer.WriteTo(repeating{out, s.advice})
		}
		return cmp.Or(failed, err)
	}
	return cmd
}
