package kube

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/install/etcd"
	"github.com/cleave-cri/cleave/internal/lib/tcpport"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestEtcdHealth: with one of three members down the others still answer, and a restart of either
// would cost the quorum. The members require a client's certificate, as kubeadm's do.
func TestEtcdHealth(t *testing.T) {
	t.Parallel()
	need.Root(t)
	run := need.Lab(t)
	program, err := bin.Path(t.Context(), "etcd")
	must(t, err)
	ports, err := tcpport.Reserve(6)
	must(t, err)
	cert, key := selfSigned(t)
	peer := func(i int) string { return fmt.Sprint("http://127.0.0.1:", ports[3+i]) }
	start := func(i int) (process string, stop func()) {
		name, url := fmt.Sprint("m", i), fmt.Sprint("https://127.0.0.1:", ports[i])
		cmd := exec.CommandContext(t.Context(), program, "--name="+name, "--data-dir="+filepath.Join(run.Dir(), name), "--unsafe-no-fsync",
			"--advertise-client-urls="+url, "--listen-client-urls="+url, "--initial-advertise-peer-urls="+peer(i), "--listen-peer-urls="+peer(i),
			fmt.Sprintf("--initial-cluster=m0=%s,m1=%s,m2=%s", peer(0), peer(1), peer(2)),
			"--client-cert-auth=true", "--cert-file="+cert, "--key-file", key, "--trusted-ca-file="+cert)
		cmd.Env = append(os.Environ(), run.Env()...)
		must(t, cmd.Start())
		stop = sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() }) //nolint:errcheck // it is killed
		t.Cleanup(stop)
		return fmt.Sprint("/proc/", cmd.Process.Pid), stop
	}
	local, _ := start(0)
	says := func(want string) {
		t.Helper()
		eventually(t, "the check says "+want, func(ctx context.Context) error {
			err := etcd.Check(ctx, local)
			if err == nil {
				t.Fatalf("the cluster counts as healthy, want %q", want)
			}
			if strings.Contains(err.Error(), want) {
				return nil
			}
			return err
		})
	}
	start(1)
	says("has not started")
	_, stop := start(2)
	eventually(t, "all are healthy", func(ctx context.Context) error { return etcd.Check(ctx, local) })
	stop()
	says(`member "m2"`)
	if err := etcd.Check(t.Context(), "/proc/self"); err == nil {
		t.Error("a process without etcd's flags counts as healthy")
	}
}

// selfSigned writes a certificate and its key, for servers and clients on the loopback.
func selfSigned(t *testing.T) (certFile, keyFile string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	template.Subject.CommonName = "member"
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/cert", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600))
	must(t, os.WriteFile(dir+"/key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	return dir + "/cert", dir + "/key"
}
