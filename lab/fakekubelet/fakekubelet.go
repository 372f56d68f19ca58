// Package fakekubelet replaces a kubelet and its API server where the lab runs without them: one
// small process that looks like a kubelet to cleave, by its name and arguments, and that answers
// cleave's requests to an API server about one node.
//
// It does the part of a kubelet's work that the lab needs: it runs pods through a CRI endpoint,
// restarts containers, rotates their logs as the kubelet does, including compression, and ends pods
// that are deleted or evicted. It checks no disk, evicts no pod and collects no garbage: that is
// left to cleave alone. It has no disruption budgets, no roles and no admission.
//
// For the lab. It needs root. The process is the program itself, started again: main, or TestMain,
// calls Main right after cleanup.Main.
package fakekubelet

import (
	"bufio"
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/internal/lib/tcpport"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/podapi"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// processEnv marks the process of a fake kubelet; the value is its folder.
	processEnv = "CLEAVE_LAB_FAKE_KUBELET"

	optionsFile    = "options.json"
	kubeconfigFile = "kubeconfig"
	logFile        = "fakekubelet.log"

	startLimit = 30 * time.Second
	// NodeName is the name of the one node.
	NodeName = "lab"
)

// Options configure a fake kubelet. All but Settings and Env are required.
type Options struct {
	// Dir is the folder for its files; created.
	Dir string
	// Endpoint is the CRI endpoint that it runs pods through, as a kubelet has it.
	Endpoint string
	// RootDir and PodLogsDir are the kubelet's folders, on the disks where they belong; created.
	RootDir, PodLogsDir string
	// CgroupParent is the pods' cgroup parent, as CRI wants it.
	CgroupParent string
	// Settings are keys of the kubelet's configuration for cleave to find.
	Settings map[string]any
	// LogMaxBytes and LogMaxFiles configure the rotation of logs; 0 means the kubelet's 10 MiB and
	// 5.
	LogMaxBytes int64
	LogMaxFiles int
	// Env is its environment.
	Env []string `json:"-"`

	// Identity is set by Start.
	Identity Identity
}

// Kubelet is a fake kubelet's process. Its methods are for one caller at a time.
type Kubelet struct {
	dir string
	cmd *exec.Cmd
	end chan struct{} // closed when cmd has ended
}

// Main turns this process into a fake kubelet if it was started as one, and then does not return.
func Main() {
	dir := os.Getenv(processEnv)
	if dir == "" {
		return
	}
	if err := serve(dir); err != nil {
		fmt.Fprintln(os.Stderr, "fake kubelet:", err)
		os.Exit(1) //nolint:forbidigo // this is the fake kubelet's main
	}
	os.Exit(0) //nolint:forbidigo // this is the fake kubelet's main
}

// Start starts a fake kubelet and waits until it answers. The CRI endpoint need not exist yet. ctx
// limits the start, not the fake kubelet's life.
func Start(ctx context.Context, o Options) (*Kubelet, error) {
	k := &Kubelet{dir: o.Dir, end: make(chan struct{})}
	if err := k.prepare(o); err != nil {
		return nil, fmt.Errorf("prepare the fake kubelet: %w", err)
	}
	log, err := os.OpenFile(k.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start the fake kubelet: %w", err)
	}
	heard, said, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start the fake kubelet: %w", err), log.Close())
	}
	cmd := exec.Command(k.at(programLink)) // it outlives ctx
	// cleave finds the kubelet's configuration by these arguments.
	cmd.Args = []string{
		"kubelet", "--config=" + k.at("config.yaml"), "--kubeconfig=" + k.Kubeconfig(), "--root-dir=" + o.RootDir, "--hostname-override=" + NodeName,
	}
	cmd.Env = append(o.Env, processEnv+"="+o.Dir)
	cmd.Stdout, cmd.Stderr = said, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err = cmd.Start()
	if closed := errors.Join(log.Close(), said.Close()); err == nil {
		err = closed
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start the fake kubelet: %w", err), heard.Close())
	}
	k.cmd = cmd
	go func() { // ends with the process, which Stop or the run's cleanup ends
		_ = cmd.Wait() //nolint:errcheck // how it ended is in its log
		close(k.end)
	}()
	if err := k.wait(ctx, heard); err != nil {
		return nil, errors.Join(err, k.Stop(context.WithoutCancel(ctx)))
	}
	return k, nil
}

// wait waits until the process reports that it is ready.
func (k *Kubelet) wait(ctx context.Context, heard *os.File) error {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(startLimit))
	defer cancel()
	defer heard.Close()                                                              //nolint:errcheck // only read
	stop := context.AfterFunc(ctx, func() { _ = heard.SetReadDeadline(time.Now()) }) //nolint:errcheck // pipes have deadlines
	defer stop()
	line, err := bufio.NewReader(heard).ReadString('\n')
	if err != nil || line != ready+"\n" {
		return fmt.Errorf("the fake kubelet does not answer: %w\n%s", errors.Join(err, ctx.Err()), runtime.Tail(k.LogFile(), 20))
	}
	return nil
}

// ready is what a fake kubelet writes when it is ready.
const ready = "ready"

// programLink is a link to the running program. A process that is started through it is a kubelet for cleave.
const programLink = "kubelet"

func (k *Kubelet) at(name string) string { return filepath.Join(k.dir, name) }

// Kubeconfig is the file for connecting to its API server.
func (k *Kubelet) Kubeconfig() string { return k.at(kubeconfigFile) }

// LogFile is the path of its log.
func (k *Kubelet) LogFile() string { return k.at(logFile) }

// PID is the ID of its process.
func (k *Kubelet) PID() int { return k.cmd.Process.Pid }

// Stop ends it; pods keep running.
func (k *Kubelet) Stop(ctx context.Context) error {
	if err := k.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop the fake kubelet: %w", err)
	}
	select {
	case <-k.end:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop the fake kubelet (pid %d): %w", k.PID(), ctx.Err())
	}
}

// prepare writes the files for the process, and those that cleave reads about it.
func (k *Kubelet) prepare(o Options) error {
	manifests := k.at("manifests")
	for _, dir := range []string{o.Dir, o.RootDir, o.PodLogsDir, manifests} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	if err := os.Symlink("/proc/self/exe", k.at(programLink)); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	ports, err := tcpport.Reserve(1)
	if err != nil {
		return err
	}
	if o.Identity, err = newIdentity(); err != nil {
		return err
	}
	settings := map[string]any{
		"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
		"containerRuntimeEndpoint": o.Endpoint, "podLogsDir": o.PodLogsDir, "staticPodPath": manifests,
		"cgroupDriver": "cgroupfs", "cgroupRoot": o.CgroupParent, "enforceNodeAllocatable": []string{"none"},
	}
	for key, value := range o.Settings {
		settings[key] = value
	}
	config, err := yaml.Marshal(settings)
	if err != nil {
		return err
	}
	options, err := json.Marshal(o)
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{"config.yaml": config, optionsFile: options, kubeconfigFile: kubeconfig(fmt.Sprintf("127.0.0.1:%d", ports[0]), o.Identity)} {
		if err := os.WriteFile(k.at(name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

func kubeconfig(address string, i Identity) []byte {
	return fmt.Appendf(nil, `apiVersion: v1
kind: Config
current-context: lab
clusters: [{name: lab, cluster: {server: "https://%s", certificate-authority-data: %s}}]
users: [{name: lab, user: {token: %q}}]
contexts: [{name: lab, context: {cluster: lab, user: lab}}]
`, address, base64.StdEncoding.EncodeToString(i.CertPEM), i.Token)
}

// serve is the main function of the process.
func serve(dir string) error {
	text, err := os.ReadFile(filepath.Join(dir, optionsFile))
	if err != nil {
		return err
	}
	var o Options
	if err := json.Unmarshal(text, &o); err != nil {
		return fmt.Errorf("read %s: %w", optionsFile, err)
	}
	access, err := podapi.ReadKubeconfig(filepath.Join(dir, kubeconfigFile))
	if err != nil {
		return err
	}
	secure, err := o.Identity.tls()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", strings.TrimPrefix(access.Server, "https://"))
	if err != nil {
		return err
	}
	client, err := pod.Dial(o.Endpoint)
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT) //nolint:forbidigo // called by the fake kubelet's main
	defer stop()
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)

	group, ctx := errgroup.WithContext(ctx)
	api := newAPIServer()
	pods := &podManager{o: o, client: client, api: api, group: group}
	api.added = func(key string) { group.Go(func() error { pods.pod(ctx, key); return nil }) }
	server := &http.Server{Handler: guarded(o.Identity.Token, api.handler(ctx)), TLSConfig: secure, ReadHeaderTimeout: 10 * time.Second}
	group.Go(func() error { pods.rotate(ctx); return nil })
	group.Go(func() error {
		if err := server.ServeTLS(listener, "", ""); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		return server.Close()
	})
	fmt.Println(ready)
	if err := os.Stdout.Close(); err != nil {
		return err
	}
	return errors.Join(group.Wait(), client.Close())
}

// guarded requires the token from each caller: creating pods is as good as being root.
func guarded(token string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
			fail(w, http.StatusUnauthorized, "Unauthorized", "the token is missing or wrong")
			return
		}
		next.ServeHTTP(w, r)
	})
}
