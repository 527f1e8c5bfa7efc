package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
)

// TestKubernetes runs the pods of examples/kubernetes from the image. The cluster must form and recover without an
// operator: the only command that the test issues is weir put.
func TestKubernetes(t *testing.T) {
	requirePrograms(t, "skopeo", "tar", "ip", "nsenter", "unshare")
	if os.Getuid() != 0 || exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "ip", "link", "add", "type", "bridge").Run() != nil {
		t.Skip("only root can run pods, and needs namespaces and bridges for it")
	}
	image, secret := buildRealImage(t)

	t.Run("together", func(t *testing.T) {
		t.Parallel()
		c := &exampleCluster{fakeKubelet: newFakeKubelet(t, readManifests(t), image, secret)}
		servers := c.createServers()
		c.putLines(servers[0])

		t.Log("The workers go from 0 to 10 to 0.")
		finish := c.streamLines(servers[0])
		workers := c.createWorkers(10)
		c.awaitNodes(servers, workers)
		c.awaitWork(servers[0], workers)
		c.deletePods(workers...)
		c.awaitNodes(servers, nil)
		finish()

		t.Log("A server gets a new volume.")
		finish = c.streamLines(servers[1])
		c.deletePods(servers[0])
		must(t, os.Rename(c.claimsDir(servers[0].name), c.claimsDir("lost"))) // The output on the lost volume still counts.
		servers[0] = c.createPod(servers[0].name, c.servers.Spec.Template)
		c.awaitNodes(servers, nil)
		finish()

		t.Log("All pods are deleted.")
		c.deletePods(servers...)
		servers = c.createServers()
		c.putLines(servers[0])
	})

	t.Run("in order", func(t *testing.T) {
		t.Parallel()
		m := readManifests(t)
		m.servers.Spec.PodManagementPolicy = appsv1.OrderedReadyPodManagement
		m.service.Spec.PublishNotReadyAddresses = false
		c := &exampleCluster{fakeKubelet: newFakeKubelet(t, m, image, secret)}
		workers := c.createWorkers(int(*m.workers.Spec.Replicas))
		servers := c.createServers(workers...)
		c.putLines(servers[0])

		t.Log("A worker's container is restarted.")
		workers[0] = c.crashAndRestart(workers[0])
		c.putLines(servers[1])
		c.awaitNodes(servers, workers)

		t.Log("The servers are deleted, and the workers must find their new addresses.")
		for _, p := range slices.Backward(servers) {
			c.deletePods(p)
		}
		servers = c.createServers(workers...)
		finish := c.streamLines(servers[2])
		c.awaitWork(servers[2], workers)
		finish()
	})
}

// buildRealImage builds an image with the real weir binary, and pulls the tag that the manifests name. It also
// returns a new cluster secret. Unlike make dist, it uses the default build flags, so that the build cache applies.
func buildRealImage(t *testing.T) (image pulledImage, secret string) {
	t.Helper()
	t.Setenv("CGO_ENABLED", "0")
	weir := filepath.Join(t.TempDir(), "weir")
	runProgram(t, "go", "build", "-C", repoRoot, "-ldflags=-s -w", "-o", weir, "./cmd/weir")
	var v struct{ Version string }
	must(t, json.Unmarshal(runProgram(t, weir, "version", "--json"), &v))
	m := readManifests(t)
	name := m.servers.Spec.Template.Spec.Containers[0].Image
	if m.workers.Spec.Template.Spec.Containers[0].Image != name {
		t.Fatalf("the workers do not have the image %s", name)
	}
	_, tag, _ := strings.Cut(name, ":")
	file := writeImage(t, v.Version, map[string]fileTree{runtime.GOARCH: {binaryPath: readFile(t, weir)}})
	return pullImage(t, file+":"+tag, runtime.GOARCH), string(runProgram(t, weir, "cluster", "secret"))
}

// exampleCluster is the cluster of examples/kubernetes, as its user sees it.
type exampleCluster struct {
	*fakeKubelet
	linesSent int
}

// createServers starts the pods of the StatefulSet according to its pod management policy, and waits until they form
// one cluster with the workers.
func (c *exampleCluster) createServers(workers ...*pod) (servers []*pod) {
	c.t.Helper()
	for i := range *c.servers.Spec.Replicas {
		p := c.createPod(fmt.Sprint(c.servers.Name, "-", i), c.servers.Spec.Template)
		servers = append(servers, p)
		if c.servers.Spec.PodManagementPolicy != appsv1.ParallelPodManagement {
			c.await(p.name+" is ready", func() bool { return p.ready })
		}
	}
	c.awaitNodes(servers, workers)
	return servers
}

func (c *exampleCluster) createWorkers(n int) (workers []*pod) {
	for range n {
		name := fmt.Sprintf("%s-7c9d5b6f48-%05d", c.workers.Name, len(c.pods))
		workers = append(workers, c.createPod(name, c.workers.Spec.Template))
	}
	return workers
}

// clusterStatus is a subset of the response to GET /v1/status.
type clusterStatus struct {
	Leader string
	Nodes  []struct {
		ID       string
		Addr     string
		State    string
		Voter    bool
		VoteLost bool `json:"vote_lost"`
	}
	Roles []struct {
		Node    string
		Records int `json:"records_total"`
	}
}

// fetchStatus returns the status that a pod reports, or the zero value if it does not respond.
func (c *exampleCluster) fetchStatus(p *pod) (s clusterStatus) {
	body, ok := p.httpGet("http", "/v1/status", 5*time.Second)
	if ok {
		must(c.t, json.Unmarshal(body, &s))
	}
	return s
}

// awaitNodes waits until the pods are ready, and every server sees a leader and exactly these nodes, with the servers
// as voters.
func (c *exampleCluster) awaitNodes(servers, workers []*pod) {
	c.t.Helper()
	pods := slices.Concat(servers, workers)
	var want []string
	for _, p := range pods {
		want = append(want, fmt.Sprintf("%s %s:7411 %v", p.name, p.ip(), slices.Contains(servers, p)))
	}
	slices.Sort(want)
	disagrees := func(p *pod) bool {
		s := c.fetchStatus(p)
		var got []string
		for _, n := range s.Nodes {
			if n.State == "alive" {
				got = append(got, fmt.Sprintf("%s %s %v", n.ID, n.Addr, n.Voter && !n.VoteLost))
			}
		}
		slices.Sort(got)
		return s.Leader == "" || !slices.Equal(got, want)
	}
	c.await(fmt.Sprintf("the cluster has %d servers and %d workers", len(servers), len(workers)), func() bool {
		return !slices.ContainsFunc(pods, func(p *pod) bool { return !p.ready }) && !slices.ContainsFunc(servers, disagrees)
	})
}

// awaitWork waits until every worker has handled at least one more record.
func (c *exampleCluster) awaitWork(server *pod, workers []*pod) {
	c.t.Helper()
	handled := func() map[string]int {
		records := map[string]int{}
		for _, role := range c.fetchStatus(server).Roles {
			records[role.Node] += role.Records
		}
		return records
	}
	before := handled()
	c.await("each worker has worked", func() bool {
		now := handled()
		return !slices.ContainsFunc(workers, func(p *pod) bool { return now[p.name] <= before[p.name] })
	})
}

// putLines sends a few lines through a pod, and checks the output.
func (c *exampleCluster) putLines(p *pod) {
	c.t.Helper()
	c.streamLines(p)()
}

// streamLines sends numbered lines through a pod until finish is called. finish checks that every line sent so far is
// on the volumes exactly once.
func (c *exampleCluster) streamLines(p *pod) (finish func()) {
	ctx, stop := context.WithCancel(c.t.Context())
	lines, w := io.Pipe()
	c.t.Cleanup(func() { lines.Close() })
	go func() { // stopped by ctx
		defer w.Close()
		for {
			var block []byte
			for range 10 {
				c.linesSent++
				block = fmt.Appendf(block, `192.0.2.1 - - [01/Oct/2026:12:00:00 +0000] "GET /%d HTTP/1.1" 503 0 "-" "-"`+"\n", c.linesSent)
			}
			_, _ = w.Write(block) // If weir put has exited, finish reports why.
			select {
			case <-ctx.Done():
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	wait := c.exec(p, lines, "weir", "put", "errors")
	return func() {
		c.t.Helper()
		stop()
		wait()
		c.checkOutput()
	}
}

func (c *exampleCluster) checkOutput() {
	c.t.Helper()
	times := map[string]int{}
	files, err := filepath.Glob(filepath.Join(c.claimsDir("*"), "data", "errors-*.jsonl*"))
	must(c.t, err)
	for _, file := range files {
		for line := range strings.Lines(string(readFile(c.t, file))) {
			var row struct{ URL string }
			must(c.t, json.Unmarshal([]byte(line), &row))
			times[row.URL]++
		}
	}
	lost := 0
	doubled := 0
	for n := range c.linesSent {
		switch times[fmt.Sprint("/", n+1)] {
		case 0:
			lost++
		case 1:
		default:
			doubled++
		}
	}
	if lost > 0 || doubled > 0 || len(times) != c.linesSent {
		c.t.Fatalf("of %d lines, %d are lost and %d doubled; the files have %d different ones", c.linesSent, lost, doubled, len(times))
	}
	c.t.Logf("each of %d lines has arrived once", c.linesSent)
}
