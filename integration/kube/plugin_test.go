package kube

import (
	"bufio"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cleave-cri/cleave/kube/rights"
	"github.com/cleave-cri/cleave/lab/namespaces"
)

// plugin is `kubectl cleave` with a control plane. No pod runs, and one server gives the figures of all kubelets.
type plugin struct {
	*cluster
	program, kubeconfig, kubeletPort string
}

func TestPlugin(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := plugin{cluster: startCluster(t, false), program: filepath.Join(dir, "kubectl-cleave"), kubeconfig: filepath.Join(dir, "kubeconfig")}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "../../cmd/kubectl-cleave").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	must(t, p.plane.WriteKubeconfig(p.kubeconfig))
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", namespaces.Address+":0") // the API server asks no loopback address
	must(t, err)
	kubelet := &httptest.Server{Listener: l, Config: &http.Server{ReadHeaderTimeout: patience, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/portForward") {
			http.Error(w, "the pod's port is closed", http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, `{"node": {"fs": {"capacityBytes": 107374182400, "availableBytes": 53687091200, "inodes": 1000, "inodesFree": 900}}}`)
	})}}
	kubelet.StartTLS()
	t.Cleanup(kubelet.Close)
	_, p.kubeletPort, err = net.SplitHostPort(l.Addr().String())
	must(t, err)
	p.addNode(t, "plain", "pool: plain", "")
	t.Run("connection", p.testConnection)
	t.Run("oidc", p.testOIDC)
	t.Run("workloads", p.testWorkloads)
	t.Run("room", p.testRoom)
	t.Run("all nodes", p.testAllNodes)
}

// apply creates an object below a path, with its status.
func (p plugin) apply(t *testing.T, path, format string, args ...any) {
	t.Helper()
	var object map[string]any
	must(t, yaml.UnmarshalStrict(fmt.Appendf(nil, format, args...), &object))
	body, err := json.Marshal(object)
	must(t, err)
	api := p.admin.CoreV1().RESTClient()
	made, err := api.Post().AbsPath(path).SetHeader("Content-Type", "application/json").SetHeader("Accept", "application/json").Body(body).DoRaw(t.Context())
	if err != nil {
		t.Fatalf("%v: %s", err, made)
	}
	var meta metav1.PartialObjectMetadata
	must(t, json.Unmarshal(made, &meta))
	if object["status"] != nil {
		body, err = json.Marshal(map[string]any{"status": object["status"]})
		must(t, err)
		must(t, api.Patch("application/merge-patch+json").AbsPath(path, meta.Name, "status").Body(body).Do(t.Context()).Error())
	}
}

// addNode adds one with 1Gi for three pods.
func (p plugin) addNode(t *testing.T, name, labels, conditions string) {
	t.Helper()
	p.apply(t, "/api/v1/nodes", `{metadata: {name: %s, labels: {%s}}, status: {conditions: [%s], nodeInfo: {operatingSystem: linux}, capacity: {memory: 1Gi, pods: "3"},
  addresses: [{type: InternalIP, address: %s}], daemonEndpoints: {kubeletEndpoint: {Port: %s}}}}`, name, labels, conditions, namespaces.Address, p.kubeletPort)
}

func (p plugin) command(ctx context.Context, args string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.program, strings.Fields(args)...)
	cmd.Env = []string{"KUBECONFIG=" + p.kubeconfig}
	return cmd
}

// says checks the exit code and all output, which follows it.
func (p plugin) says(t *testing.T, args string, patterns ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := p.command(ctx, args)
	out, _ := cmd.CombinedOutput() //nolint:errcheck // the patterns judge it
	all := cmd.ProcessState.String() + "\n" + string(out)
	t.Logf("kubectl cleave %s: %s", args, all)
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?s)" + pattern).MatchString(all) {
			t.Errorf("kubectl cleave %s: want %s", args, pattern)
		}
	}
	return all
}

// user returns the token of one who may list nodes, and no more.
func (p plugin) user(t *testing.T, name string) string {
	t.Helper()
	token := p.token(t, name, []rights.Right{{Verb: "list", Resource: "nodes"}})
	eventually(t, "the role holds", func(ctx context.Context) error { return p.command(ctx, "--token "+token).Run() })
	return token
}

const listsPlain, asLister = `^exit status 0\n.*\nplain +nodefs +ok `, `^exit status 0\n.*\nplain +- +no DiskPressure.*you may not get nodes/proxy`

func (p plugin) testConnection(t *testing.T) {
	token, host := p.user(t, "by-token"), p.plane.REST().Host
	p.says(t, "--cluster lab --user lab --request-timeout 3m --cache-dir none --disable-compression", listsPlain)
	p.says(t, "--user other", `^exit status 1\n.*"other" does not exist`)
	p.says(t, "--as someone", `^exit status 1\n.*you may not`)
	p.says(t, "--as someone --as-group system:masters --as-uid 7 --as-user-extra scope=a", listsPlain, "`kubectl cleave NODE --as someone --as-group system:masters --as-uid 7 --as-user-extra 'scope=a'`")
	p.kubeconfig = os.DevNull
	p.says(t, "-s "+host+" --token "+token, `^exit status 1\n.*certificate`)
	if out := p.says(t, "-s "+host+" --insecure-skip-tls-verify --token "+token, asLister, "--server "+host+" --token REDACTED`"); strings.Contains(out, token) {
		t.Error("it prints the token")
	}
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer silent.Close()
	p.says(t, "--request-timeout 1s -s "+silent.URL, `^exit status 1\n.*does not answer`)
}

// testOIDC has an issuer renew the kubeconfig's token. The new one is signed by the API server, which so accepts it.
func (p plugin) testOIDC(t *testing.T) {
	token := p.user(t, "by-oidc")
	issuer := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch w.Header().Set("Content-Type", "application/json"); {
		case r.URL.Path == "/.well-known/openid-configuration":
			fmt.Fprintf(w, `{"token_endpoint": "https://%s/token"}`, r.Host)
		case r.PostFormValue("refresh_token") == "first":
			fmt.Fprintf(w, `{"access_token": "unused", "id_token": %q, "refresh_token": "second"}`, token)
		default:
			http.Error(w, `{"error": "invalid_grant"}`, http.StatusBadRequest)
		}
	}))
	defer issuer.Close()
	dir := t.TempDir()
	p.kubeconfig = filepath.Join(dir, "kubeconfig")
	must(t, os.WriteFile(filepath.Join(dir, "ca"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}), 0o600))
	must(t, os.WriteFile(p.kubeconfig, fmt.Appendf(nil, `{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
  clusters: [{name: c, cluster: {server: %q, insecure-skip-tls-verify: true}}],
  users: [{name: u, user: {auth-provider: {name: oidc, config: {client-id: kubectl, refresh-token: first, idp-issuer-url: %q, idp-certificate-authority: %s/ca}}}}]}`,
		p.plane.REST().Host, issuer.URL, dir), 0o600))
	p.says(t, "", asLister)
	if saved, err := os.ReadFile(p.kubeconfig); err != nil || !strings.Contains(string(saved), "refresh-token: second") {
		t.Errorf("the new tokens were not saved: %v", err)
	}
}

func (p plugin) testWorkloads(t *testing.T) {
	p.apply(t, "/api/v1/namespaces", "metadata: {name: shop}")
	for name, own := range map[string]string{"web": "team: a", "db": ""} {
		p.apply(t, "/apis/apps/v1/namespaces/shop/deployments", `{metadata: {name: %[1]s, labels: {%s}}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: a, image: a}]}}}}`, name, own)
	}
	p.apply(t, "/api/v1/namespaces/shop/pods", "{metadata: {name: lone, labels: {team: a}}, spec: {nodeName: plain, containers: [{name: a, image: a}]}}")
	for selector, want := range map[string]string{"team=a": "lone web", "app=db": "db", "app!=db": "lone web", "team=b": ""} {
		var got []string
		for _, m := range regexp.MustCompile(`\n(?:deployment|pod)/(\w+) `).FindAllStringSubmatch(p.says(t, "requests -n shop -l "+selector, "^exit status 0"), -1) {
			got = append(got, m[1])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("-l %s lists %v, want %s", selector, got, want)
		}
	}
	p.says(t, "requests -l a=(", `^exit status 1\n.*--selector`)
	p.says(t, "-o xml", `^exit status 1\n.*text, json or yaml`)
	for _, args := range []string{"", "pods -n shop", "requests -n shop", "explain shop/lone"} {
		var values [2]any
		for i, format := range []string{"json", "yaml"} {
			out, err := p.command(t.Context(), args+" -o "+format).Output()
			if must(t, errors.Join(err, yaml.Unmarshal(out, &values[i]))); json.Valid(out) != (format == "json") {
				t.Errorf("%s -o %s prints %s", args, format, out)
			}
		}
		if diff := cmp.Diff(values[0], values[1]); diff != "" {
			t.Errorf("%s (-json +yaml):\n%s", args, diff)
		}
	}
}

// starts returns the Job that a command creates, and what it has said until then.
func (p plugin) starts(t *testing.T, args string) (job batchv1.Job, said string) {
	t.Helper()
	cmd := p.command(t.Context(), args)
	stderr, err := cmd.StderrPipe()
	must(t, errors.Join(err, cmd.Start()))
	var name []string
	for lines := bufio.NewScanner(stderr); name == nil && lines.Scan(); {
		said += lines.Text() + "\n"
		name = regexp.MustCompile(`^Starting the Job (\S+)/(\S+)`).FindStringSubmatch(lines.Text())
	}
	if name == nil {
		t.Fatalf("kubectl cleave %s starts no Job: %s%v", args, said, cmd.Wait())
	}
	eventually(t, "there is the Job", func(ctx context.Context) error {
		got, err := p.admin.BatchV1().Jobs(name[1]).Get(ctx, name[2], metav1.GetOptions{})
		job = *got
		return err
	})
	must(t, cmd.Process.Signal(os.Interrupt))
	_, _ = io.Copy(io.Discard, stderr) //nolint:errcheck // it is over
	_ = cmd.Wait()                     //nolint:errcheck // it was interrupted
	return job, said
}

const diskPressure = `{type: DiskPressure, status: "True"}`

// testRoom: 832Mi of other requests leave just enough.
func (p plugin) testRoom(t *testing.T) {
	asks := func(memory string) string { return "image: a, resources: {requests: {memory: " + memory + "}}" }
	p.apply(t, "/apis/node.k8s.io/v1/runtimeclasses", "{metadata: {name: vm}, handler: vm, overhead: {podFixed: {memory: 33Mi}}}")
	const idle, lacksMemory = "containers: [{name: a, image: a}]", `no room for it: it requests 192\.0Mi of memory, and other pods' requests leave 191\.0Mi\. With --overcommit-memory`
	for name, tc := range map[string]struct {
		pods    []string
		refusal string
	}{
		"fits":      {pods: []string{"containers: [{name: a, " + asks("832Mi") + "}], initContainers: [{name: i, " + asks("800Mi") + "}]", idle}},
		"ended":     {pods: []string{"containers: [{name: a, " + asks("1Gi") + "}]}, status: {phase: Succeeded"}},
		"two-pods":  {[]string{"containers: [{name: a, " + asks("800Mi") + "}]", "containers: [{name: a, " + asks("33Mi") + "}]"}, lacksMemory},
		"init":      {[]string{idle + ", initContainers: [{name: i, " + asks("833Mi") + "}]"}, lacksMemory},
		"sidecar":   {[]string{"containers: [{name: a, " + asks("800Mi") + "}], initContainers: [{name: i, restartPolicy: Always, " + asks("33Mi") + "}]"}, lacksMemory},
		"overhead":  {[]string{"runtimeClassName: vm, containers: [{name: a, " + asks("800Mi") + "}]"}, lacksMemory},
		"pod-level": {[]string{idle + ", resources: {requests: {memory: 833Mi}}"}, lacksMemory},
		"max-pods":  {[]string{idle, idle, idle}, "no room for it: it has 3 of 3 pods"},
	} {
		t.Run(name, func(t *testing.T) {
			p.addNode(t, name, "", diskPressure)
			for _, spec := range tc.pods {
				p.apply(t, "/api/v1/namespaces/default/pods", "{metadata: {generateName: p}, spec: {nodeName: %s, %s}}", name, spec)
			}
			args, request := name+" --image cleave", "192Mi"
			if tc.refusal != "" {
				p.says(t, args, `^exit status 1\nThis is only what the kubelet knows:\n.*\n`+name+` +nodefs +DiskPressure .*node `+name+` has `+tc.refusal)
				args, request = args+" --overcommit-memory", "0"
			}
			if name == "max-pods" {
				p.says(t, args, `^exit status 1\n.*`+tc.refusal)
				return
			}
			job, _ := p.starts(t, args)
			pod := job.Spec.Template.Spec
			if got := pod.Containers[0].Resources.Requests.Memory().String(); got != request || pod.PriorityClassName != "system-cluster-critical" {
				t.Errorf("the pod requests %s, want %s; its class is %q", got, request, pod.PriorityClassName)
			}
		})
	}
	p.apply(t, "/api/v1/namespaces/default/pods", "{metadata: {name: earlier, labels: {app.kubernetes.io/name: cleave-debug}}, spec: {nodeName: ended, containers: [{name: a, %s}]}}", asks("1Gi"))
	time.AfterFunc(time.Second, func() {
		_ = p.admin.CoreV1().Pods("default").Delete(t.Context(), "earlier", *metav1.NewDeleteOptions(0)) //nolint:errcheck // then no Job starts
	})
	p.starts(t, "ended --image cleave")
	t.Run("two at once", p.testTwoAtOnce)
	p.apply(t, "/api/v1/namespaces", "metadata: {name: ranged}")
	p.apply(t, "/api/v1/namespaces/ranged/limitranges", `{metadata: {name: a}, spec: {limits: [{type: Container, default: {example.com/card: "1"}}]}}`)
	p.says(t, "fits --image cleave --debug-namespace ranged", `^exit status 1\n.*no room for it: it requests 1 of example.com/card`)
}

// testTwoAtOnce: both commands find the room that is left for one critical pod.
func (p plugin) testTwoAtOnce(t *testing.T) {
	p.addNode(t, "one-left", "", diskPressure)
	p.apply(t, "/api/v1/namespaces/default/pods", "{metadata: {name: large}, spec: {nodeName: one-left, containers: [{name: a, image: a, resources: {requests: {memory: 700Mi}}}]}}")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var said [2]strings.Builder
	ended := make(chan struct{}, len(said))
	for i := range said {
		cmd := p.command(ctx, "one-left --image cleave")
		cmd.Stderr, cmd.Cancel = &said[i], func() error { return cmd.Process.Signal(os.Interrupt) }
		must(t, cmd.Start())
		go func() { _ = cmd.Wait(); ended <- struct{}{} }() //nolint:errcheck // one is refused, and the other interrupted
	}
	jobs := func() []batchv1.Job {
		list, err := p.admin.BatchV1().Jobs("kube-system").List(t.Context(), metav1.ListOptions{})
		must(t, err)
		return list.Items
	}
	eventually(t, "there is a Job", func(context.Context) error {
		if len(jobs()) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
	<-time.After(2 * time.Second)
	first := jobs()
	p.apply(t, "/api/v1/namespaces/kube-system/pods", "{metadata: {name: first, labels: {app.kubernetes.io/name: cleave-debug}}, "+
		"spec: {nodeName: one-left, containers: [{name: a, image: a, resources: {requests: {memory: 192Mi}}}]}}")
	<-ended
	then := jobs()
	interrupt()
	<-ended
	if all := said[0].String() + said[1].String(); len(first) != 1 || len(then) != 1 || then[0].UID != first[0].UID || !strings.Contains(all, "has no room for it") {
		t.Errorf("there were %d and then %d Jobs, want the same one, and a refusal in:\n%s", len(first), len(then), all)
	}
}

func (p plugin) testAllNodes(t *testing.T) {
	p.apply(t, "/api/v1/namespaces", "metadata: {name: cleave}")
	p.apply(t, "/apis/scheduling.k8s.io/v1/priorityclasses", "{metadata: {name: cleave}, value: 1000000000, preemptionPolicy: Never}")
	for name, pod := range map[string]string{
		"packed": `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [packed]}]}]}}}},
  status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/9 nodes are available: 1 Insufficient memory, 1 Too many pods, 8 node(s) didn't satisfy plugin(s) [NodeAffinity]."}]`,
		"crashes": "nodeName: crashes}, status: {phase: Running, containerStatuses: [{name: rollout, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 1}}}]",
		"silent":  "nodeName: silent, priorityClassName: cleave}, status: {phase: Running",
		"refused": "nodeName: refused, priorityClassName: system-node-critical}, status: {phase: Failed, reason: OutOfmemory",
		"without": "",
	} {
		if p.addNode(t, name, "pool: chart", diskPressure); pod != "" {
			p.apply(t, "/api/v1/namespaces/cleave/pods", "{metadata: {name: cleave-%s, labels: {app.kubernetes.io/name: cleave}}, spec: {containers: [{name: rollout, image: cleave}], %s}}", name, pod)
		}
	}
	p.apply(t, "/api/v1/nodes", "metadata: {name: fargate, labels: {pool: chart, eks.amazonaws.com/compute-type: fargate}}")
	const packed, byKubelet = `packed: no room for the chart's pod, which is Pending \(insufficient memory, too many pods\)`, `[^\n]*; the figures are the kubelet's\n`
	const crashes = "crashes: its pod has failed: `kubectl --context lab logs -n cleave cleave-crashes -c rollout`"
	p.says(t, "-l pool=chart --context lab", `^exit status 0\nNODE [^\n]*\n((packed|crashes|silent|refused|without) +nodefs +DiskPressure [^\n]*\n){5}fargate +- +unknown [^\n]*\n!`,
		"! "+packed+byKubelet, "! "+crashes+byKubelet, "! silent: forward ports"+byKubelet, "! refused: no room"+byKubelet,
		"! without: the chart has no pod there"+byKubelet, "! fargate: it is virtual")
	p.says(t, "-l pool=none", "^exit status 0\nNo nodes found")
	p.says(t, "packed -l pool=chart", "^exit status 1\n.*either NODE or --selector")
	p.says(t, "rollout --context lab", "^exit status 0\n", packed, crashes, "refused: no room")
	p.says(t, "fargate", "^exit status 1\n.*node fargate is virtual")

	viewer := p.token(t, "viewer", []rights.Right{{Verb: "list", Resource: "pods"}})
	eventually(t, "the role holds", func(ctx context.Context) error { return p.command(ctx, "--token "+viewer).Run() })
	p.says(t, "--token "+viewer, `\npacked +- +unknown `, "! "+packed+"\n")
	p.says(t, "-l pool=chart --token "+viewer, "^exit status 1\n.*you may not list nodes")

	for node, why := range map[string]string{"packed": "no room", "crashes": "its pod has failed", "silent": "forward ports"} {
		if _, said := p.starts(t, node+" --image cleave"); !strings.Contains(said, "! "+node+": "+why) {
			t.Errorf("it does not say why it starts a pod on %s:\n%s", node, said)
		}
	}
	// Under DiskPressure only a critical class is admitted.
	for node, want := range map[string]string{"silent": "system-cluster-critical", "refused": "system-node-critical"} {
		if job, _ := p.starts(t, "prune "+node); job.Namespace != "cleave" || job.Spec.Template.Spec.PriorityClassName != want {
			t.Errorf("the prune on %s has the class %q in %s, want %s", node, job.Spec.Template.Spec.PriorityClassName, job.Namespace, want)
		}
	}
	jobs, err := p.admin.BatchV1().Jobs(corev1.NamespaceAll).List(t.Context(), metav1.ListOptions{})
	if must(t, err); len(jobs.Items) > 0 {
		t.Errorf("%d Jobs are left", len(jobs.Items))
	}
}
