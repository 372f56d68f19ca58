// Package etcd checks the health of the cluster that an etcd on this node is a member of. It asks
// etcd itself: a node may not read the pods of other nodes, and their readiness lags.
package etcd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

const (
	callLimit      = 10 * time.Second
	maxAnswerBytes = 1 << 20
)

// Check returns nil if all members are healthy. process is the folder of the local one in /proc.
// It only reads, with the address and the certificate on that member's command line.
func Check(ctx context.Context, process string) error {
	client, local, err := connect(process)
	if err != nil {
		return fmt.Errorf("connect to etcd: %w", err)
	}
	var list struct {
		Members []member `json:"members"`
	}
	if err := call(ctx, client, http.MethodPost, local+"/v3/cluster/member/list", &list); err != nil {
		return fmt.Errorf("list the members of etcd: %w", err)
	}
	if len(list.Members) == 0 {
		return errors.New("etcd lists no members")
	}
	for _, m := range list.Members {
		if err := m.check(ctx, client); err != nil {
			return fmt.Errorf("member %q of etcd is not healthy: %w", m.Name, err)
		}
	}
	return nil
}

type member struct {
	Name       string   `json:"name"`
	ClientURLs []string `json:"clientURLs"`
}

// check returns nil if the member has no alarm, and serves a read that needs the quorum.
func (m member) check(ctx context.Context, client *http.Client) error {
	if len(m.ClientURLs) == 0 {
		return errors.New("it was added, and has not started")
	}
	return call(ctx, client, http.MethodGet, m.ClientURLs[0]+"/health", &struct{}{})
}

// connect returns a client and the member's URL. A member's certificate is valid for clients too,
// since etcd's own HTTP gateway presents it.
func connect(process string) (_ *http.Client, url string, _ error) {
	command, err := os.ReadFile(filepath.Join(process, "cmdline"))
	if err != nil {
		return nil, "", err
	}
	flags := pflag.NewFlagSet("etcd", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	urls := flags.StringSlice("advertise-client-urls", nil, "")
	cert, key, ca := flags.String("cert-file", "", ""), flags.String("key-file", "", ""), flags.String("trusted-ca-file", "", "")
	if err := flags.Parse(strings.Split(string(command), "\x00")); err != nil {
		return nil, "", err
	}
	if len(*urls) == 0 {
		return nil, "", errors.New("its command line has no --advertise-client-urls")
	}
	root, config := filepath.Join(process, "root"), &tls.Config{}
	if *cert != "" {
		pair, err := tls.LoadX509KeyPair(filepath.Join(root, *cert), filepath.Join(root, *key))
		if err != nil {
			return nil, "", err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	if *ca != "" {
		trusted, err := os.ReadFile(filepath.Join(root, *ca))
		if err != nil {
			return nil, "", err
		}
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(trusted)
	}
	return &http.Client{Timeout: callLimit, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}, (*urls)[0], nil
}

func call(ctx context.Context, client *http.Client, method, url string, into any) error {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return err
	}
	answer, err := client.Do(request)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswerBytes))
	if err = errors.Join(err, answer.Body.Close()); err != nil {
		return err
	}
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %.200s", answer.Status, strings.TrimSpace(string(body)))
	}
	return json.Unmarshal(body, into)
}
