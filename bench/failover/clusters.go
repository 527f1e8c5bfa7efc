//go:build linux

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"
)

// requestTimeout is longer than either tool takes to give up on a request.
const requestTimeout = 30 * time.Second

// cluster adapts a tool to a trial. Nodes are numbered from 0, and their files are in the working directory.
type cluster interface {
	// command returns the command line of a node.
	command(node int) []string
	// leadership returns the leader that a node knows. It fails unless the cluster has all its voters.
	leadership(node int) (leadership, error)
	// apply makes one attempt at a typical change through a node, and commit one at a minimal change.
	apply(node int) error
	commit(ctx context.Context, node int) error
}

type leadership struct {
	leader int
	term   uint64
}

func nodeName(node int) string { return fmt.Sprint("n", node) }

func newCluster(t trial) (cluster, error) {
	if t.Tool == "etcd" {
		return etcdCluster{t, jsonClient{new(http.Transport)}}, nil
	}
	secret, secretErr := exec.Command(t.Program, "cluster", "secret").Output()
	dir, dirErr := os.Getwd()
	dialSocket := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", strings.TrimSuffix(addr, ":80")+".sock")
	}
	return weirCluster{t, jsonClient{&http.Transport{DialContext: dialSocket}}}, errors.Join(secretErr, dirErr,
		os.Setenv("WEIR_SECRET", string(bytes.TrimSpace(secret))), os.Setenv("XDG_RUNTIME_DIR", dir), os.Setenv("XDG_CACHE_HOME", dir))
}

type weirCluster struct {
	trial
	client jsonClient // takes a node's name as the host
}

// command forms the cluster with --expect if all nodes are alike. Otherwise the others join the first node.
func (c weirCluster) command(node int) []string {
	name := nodeName(node)
	addr := func(node int) string { return hostIP(node) + ":7411" }
	args := []string{c.Program, "start", "--id", name, "--data-dir", name, "--socket", name + ".sock", "--listen", addr(node)}
	switch {
	case !c.Condition.OnlyLast:
		return append(args, "--expect", fmt.Sprint(nodeCount), "--join", joinForAllNodes(addr))
	case node > 0:
		return append(args, "--join", addr(0))
	}
	return args
}

func (c weirCluster) leadership(node int) (leadership, error) {
	var status struct {
		Leader      string
		Term        uint64
		Quorum      bool
		VotersThere []string `json:"voters_there"`
	}
	if err := c.client.call(context.Background(), "GET", nodeName(node)+"/v1/status", "", &status); err != nil {
		return leadership{}, err
	}
	for i := range nodeCount {
		if status.Quorum && len(status.VotersThere) == nodeCount && status.Leader == nodeName(i) {
			return leadership{i, status.Term}, nil
		}
	}
	return leadership{}, fmt.Errorf("%s reports %+v", nodeName(node), status)
}

func (c weirCluster) apply(node int) error {
	name := nodeName(node)
	pipeline := "pipeline: " + name + "\ngraph: in -> out\nroles:\n  in: {tap: {sh: date}}\n  out: {sink: {file: " + name + ".txt}}\n"
	if err := os.WriteFile(name+".yaml", []byte(pipeline), 0o600); err != nil {
		return err
	}
	if out, err := exec.Command(c.Program, "apply", name+".yaml", "--addr", "unix:"+name+".sock").CombinedOutput(); err != nil {
		return fmt.Errorf("weir apply on %s: %w: %s", name, err, out)
	}
	return nil
}

func (c weirCluster) commit(ctx context.Context, node int) error {
	token := fmt.Sprintf(`{"name": "t%s", "can": "read"}`, strings.ToLower(rand.Text()))
	return c.client.call(ctx, "POST", nodeName(node)+"/v1/tokens", token, new(struct{}))
}

// etcdCluster runs etcd with its default timeouts.
type etcdCluster struct {
	trial
	client jsonClient
}

func etcdClientAddr(node int) string { return hostIP(node) + ":2379" }

func (c etcdCluster) command(node int) []string {
	peerURL := func(node int) string { return "http://" + hostIP(node) + ":2380" }
	clientURL := "http://" + etcdClientAddr(node)
	return []string{
		c.Program, "--name", nodeName(node), "--data-dir", nodeName(node),
		"--listen-peer-urls", peerURL(node), "--initial-advertise-peer-urls", peerURL(node),
		"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
		"--initial-cluster", joinForAllNodes(func(i int) string { return nodeName(i) + "=" + peerURL(i) }),
	}
}

func (c etcdCluster) leadership(node int) (leadership, error) {
	var statuses [nodeCount]struct {
		Header struct {
			MemberID string `json:"member_id"`
		}
		Leader string
		Term   uint64 `json:"raftTerm,string"`
	}
	for i := range statuses {
		if err := c.client.call(context.Background(), "POST", etcdClientAddr(i)+"/v3/maintenance/status", "{}", &statuses[i]); err != nil {
			return leadership{}, err
		}
	}
	for i, other := range statuses {
		if other.Header.MemberID == statuses[node].Leader {
			return leadership{i, statuses[node].Term}, nil
		}
	}
	return leadership{}, fmt.Errorf("%s knows no leader", nodeName(node))
}

func (c etcdCluster) apply(node int) error { return c.commit(context.Background(), node) }

func (c etcdCluster) commit(ctx context.Context, node int) error {
	return c.client.call(ctx, "POST", etcdClientAddr(node)+"/v3/kv/put", `{"key": "a2V5"}`, new(struct{})) // base64
}

// joinForAllNodes returns a comma-separated list with one item for each node.
func joinForAllNodes(item func(node int) string) string {
	var items []string
	for node := range nodeCount {
		items = append(items, item(node))
	}
	return strings.Join(items, ",")
}

type jsonClient struct{ transport *http.Transport }

// call sends a request to a URL without its scheme, and decodes a successful response into out.
func (c jsonClient) call(ctx context.Context, method, url, body string, out any) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+url, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Client{Transport: c.transport, Timeout: requestTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, bytes.TrimSpace(data))
	}
	return json.Unmarshal(data, out)
}
