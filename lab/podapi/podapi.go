// Package podapi creates, finds and deletes pods at an API server of the lab: that of
// lab/fakekubelet or a real one (lab/controlplane). It uses plain HTTP and JSON: client-go's typed
// clients depend on all of the Kubernetes API, and this package is part of the shipped program.
//
// For the lab.
package podapi

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/wait"
)

// callLimit limits one call.
const callLimit = 30 * time.Second

// Access is what it takes to connect to an API server of the lab, a fake or a real one.
type Access struct {
	Server, Token string
	// CertPEM is the server's certificate; empty for a server on the lab's own loopback that signs
	// a new one at each start, which is then not verified.
	CertPEM []byte
}

// ReadKubeconfig reads a lab's kubeconfig.
func ReadKubeconfig(file string) (Access, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Access{}, fmt.Errorf("read how the lab's API server is reached: %w", err)
	}
	var k struct {
		Clusters []struct {
			Cluster struct {
				Server string `yaml:"server"`
				Data   string `yaml:"certificate-authority-data"`
			} `yaml:"cluster"`
		} `yaml:"clusters"`
		Users []struct {
			User struct {
				Token string `yaml:"token"`
			} `yaml:"user"`
		} `yaml:"users"`
	}
	if err := yaml.Unmarshal(text, &k); err != nil || len(k.Clusters) != 1 || len(k.Users) != 1 {
		return Access{}, fmt.Errorf("read how the lab's API server is reached: %s has not one cluster and one user: %w", file, err)
	}
	cert, err := base64.StdEncoding.DecodeString(k.Clusters[0].Cluster.Data)
	if err != nil {
		return Access{}, fmt.Errorf("read how the lab's API server is reached: %s: %w", file, err)
	}
	return Access{Server: k.Clusters[0].Cluster.Server, Token: k.Users[0].User.Token, CertPEM: cert}, nil
}

// Client creates and deletes pods at an API server. Errors are those of
// k8s.io/apimachinery/pkg/api/errors if the server returned one.
type Client struct {
	access Access
	http   *http.Client
}

// NewClient prepares a client. Close ends it.
func NewClient(a Access) *Client {
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if len(a.CertPEM) > 0 {
		secure.RootCAs = x509.NewCertPool()
		secure.RootCAs.AppendCertsFromPEM(a.CertPEM)
	} else {
		secure.InsecureSkipVerify = true // see Access: no other program uses that loopback
	}
	transport := &http.Transport{TLSClientConfig: secure}
	return &Client{access: a, http: &http.Client{Transport: transport}}
}

func podPath(namespace, name string) string {
	path := "/api/v1/namespaces/" + namespace + "/pods"
	if name != "" {
		path += "/" + name
	}
	return path
}

// Access returns what it takes to connect to the server.
func (c *Client) Access() Access { return c.access }

// Ready returns an error unless the server reports that it is ready.
func (c *Client) Ready(ctx context.Context) error {
	if err := c.call(ctx, http.MethodGet, "/readyz", nil, nil); err != nil {
		return fmt.Errorf("ask the API server whether it is ready: %w", err)
	}
	return nil
}

// Node returns a node's present state.
func (c *Client) Node(ctx context.Context, name string) (*corev1.Node, error) {
	out := &corev1.Node{}
	if err := c.call(ctx, http.MethodGet, "/api/v1/nodes/"+name, nil, out); err != nil {
		return nil, fmt.Errorf("get node %s: %w", name, err)
	}
	return out, nil
}

// EnsureNamespace creates a namespace if it does not exist.
func (c *Client) EnsureNamespace(ctx context.Context, name string) error {
	namespace := &corev1.Namespace{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}, ObjectMeta: metav1.ObjectMeta{Name: name}}
	if err := c.call(ctx, http.MethodPost, "/api/v1/namespaces", namespace, nil); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("make namespace %s: %w", name, err)
	}
	return nil
}

// Create creates a pod and returns the server's version of it.
func (c *Client) Create(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	out := &corev1.Pod{}
	if err := c.call(ctx, http.MethodPost, podPath(pod.Namespace, ""), pod, out); err != nil {
		return nil, fmt.Errorf("create pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return out, nil
}

// Pod returns a pod's present state.
func (c *Client) Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	out := &corev1.Pod{}
	if err := c.call(ctx, http.MethodGet, podPath(namespace, name), nil, out); err != nil {
		return nil, fmt.Errorf("get pod %s/%s: %w", namespace, name, err)
	}
	return out, nil
}

// Pods returns all pods.
func (c *Client) Pods(ctx context.Context) ([]corev1.Pod, error) {
	var out corev1.PodList
	if err := c.call(ctx, http.MethodGet, "/api/v1/pods", nil, &out); err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	return out.Items, nil
}

// Delete marks a pod for deletion.
func (c *Client) Delete(ctx context.Context, namespace, name string, graceSeconds int64) error {
	o := metav1.DeleteOptions{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "DeleteOptions"}, GracePeriodSeconds: &graceSeconds}
	if err := c.call(ctx, http.MethodDelete, podPath(namespace, name), o, nil); err != nil {
		return fmt.Errorf("delete pod %s/%s: %w", namespace, name, err)
	}
	return nil
}

// Events lists the events of a namespace; those of nodes are in "default".
func (c *Client) Events(ctx context.Context, namespace string) ([]corev1.Event, error) {
	var list corev1.EventList
	if err := c.call(ctx, http.MethodGet, "/api/v1/namespaces/"+namespace+"/events", nil, &list); err != nil {
		return nil, fmt.Errorf("list events: %w", err)
	}
	return list.Items, nil
}

// Close ends idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

func (c *Client) call(ctx context.Context, method, path string, body, out any) (err error) {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(callLimit))
	defer cancel()
	var content io.Reader
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		content = bytes.NewReader(data)
	}
	request, err := http.NewRequestWithContext(ctx, method, c.access.Server+path, content)
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.access.Token)
	request.Header.Set("Accept", "application/json")
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, response.Body.Close()) }()
	data, err := io.ReadAll(io.LimitReader(response.Body, 64<<20))
	if err != nil {
		return err
	}
	if response.StatusCode >= http.StatusBadRequest {
		var status metav1.Status
		if json.Unmarshal(data, &status) != nil || status.Kind != "Status" {
			return fmt.Errorf("the API server answers %s", response.Status)
		}
		return &apierrors.StatusError{ErrStatus: status}
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(data, out)
}
