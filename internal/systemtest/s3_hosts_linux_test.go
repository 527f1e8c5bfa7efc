package systemtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

const (
	labStoreAddr   = "10.77.0.8:9000"
	thumbnailBytes = 30_000
)

const imageFunctions = `
import time

def label(docs):
    return [{"path": doc["path"], "bytes_read": len(doc["bytes"])} for doc in docs]

def thumbnail(doc):
    time.sleep(0.05)
    return bytes(doc["bytes"][:30000])
`

// imagePipelines has the roles after the tap, by the name of the job.
var imagePipelines = map[string]string{
	"labels":     "work: {function: 'images.py:label', batch: {lines: 8}}\n  out: {sink: {s3: 's3://bucket/labels/part-{n}.jsonl'}}",
	"thumbnails": "work: {function: 'images.py:thumbnail'}\n  out: {sink: {s3: 's3://bucket/thumbnails/{name}'}}",
	"copies":     "work: {sh: 'cat \"$WEIR_INPUT\"', input: path}\n  out: {sink: {s3: 's3://bucket/copies/{name}'}}",
}

// A storeLab is an sshLab with a fifth machine, on which a proxy leads to MinIO. Only the caller has credentials.
type storeLab struct {
	*sshLab
	server *servertest.Server
	images map[string]string // by name

	mu         sync.Mutex
	signatures []string
	// intercept may handle a request instead of MinIO, and reports whether it has. host is "" for the caller.
	intercept func(host string, w http.ResponseWriter, r *http.Request) bool
}

func newStoreLab(t *testing.T, imageSizes ...int) *storeLab {
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	l := &storeLab{sshLab: newSSHLab(t, weir), server: miniotest.Start(t, "bucket"), images: make(map[string]string)}
	l.sh(`ip netns add "$NET-store"`)
	t.Cleanup(func() { l.sh(`ip netns del "$NET-store"`) })
	l.sh(`ip -n "$NET-caller" link add to-store type veth peer name wire netns "$NET-store"
		ip -n "$NET-caller" link set to-store master switch up
		ip -n "$NET-store" addr add 10.77.0.8/24 dev wire; ip -n "$NET-store" link set wire up`)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: l.server.Addr})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	l.serve("store", labStoreAddr, func(w http.ResponseWriter, r *http.Request) {
		l.mu.Lock()
		if signature := r.URL.Query().Get("X-Amz-Signature"); signature != "" {
			l.signatures = append(l.signatures, signature)
		}
		intercept := l.intercept
		l.mu.Unlock()
		ip, _, _ := net.SplitHostPort(r.RemoteAddr)
		host := map[string]string{"10.77.0.1": "a", "10.77.0.2": "b", "10.77.0.3": "c"}[ip]
		if intercept == nil || !intercept(host, w, r) {
			proxy.ServeHTTP(w, r)
		}
	})
	objects := make(map[string]string)
	for i, size := range imageSizes {
		image, _ := io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}), int64(size)))
		name := fmt.Sprintf("photo %04d.jpg", i)
		l.images[name], objects["in/"+name] = string(image), string(image)
	}
	putObjects(t, l.server, objects)
	l.write("images.py", imageFunctions)
	for job, roles := range imagePipelines {
		l.write(job+".yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {s3: 's3://bucket/in/'}, records: file}\n  "+roles+"\n")
	}
	return l
}

// serve runs an HTTP server in the namespace of a machine.
func (l *storeLab) serve(machine, addr string, handle http.HandlerFunc) {
	must := func(err error) {
		if err != nil {
			l.t.Fatal(err)
		}
	}
	// The thread must return to its namespace and stay alive, because the servers that it has started would die with it.
	runtime.LockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	must(err)
	defer own.Close()
	other, err := os.Open("/run/netns/" + l.namespace(machine))
	must(err)
	defer other.Close()
	must(unix.Setns(int(other.Fd()), unix.CLONE_NEWNET))
	listener, err := net.Listen("tcp", addr)
	must(errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET)))
	runtime.UnlockOSThread()
	server := &http.Server{Handler: handle}
	go server.Serve(listener) // exits on Close
	l.t.Cleanup(func() { server.Close() })
}

func (l *storeLab) setIntercept(intercept func(host string, w http.ResponseWriter, r *http.Request) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.intercept = intercept
}

// start starts a command of the caller, who has the credentials.
func (l *storeLab) start(command string) (*exec.Cmd, *strings.Builder) {
	cmd, output := l.userCommand(command), new(strings.Builder)
	for _, pair := range l.server.Env() {
		cmd.Env = append(cmd.Env, strings.Replace(pair, l.server.Addr, labStoreAddr, 1))
	}
	cmd.Stdout, cmd.Stderr = output, output
	if err := cmd.Start(); err != nil {
		l.t.Fatal(err)
	}
	return cmd, output
}

func (l *storeLab) startJob(job string) (*exec.Cmd, *strings.Builder) {
	return l.start(fmt.Sprintf("exec weir run %s.yaml --on a,b,c --data-dir %[1]s.data --log-level debug", job))
}

// finishJob waits for a run, and checks its results, and that no signature was printed or stored.
func (l *storeLab) finishJob(job string, cmd *exec.Cmd, output *strings.Builder, messages ...string) {
	l.t.Helper()
	l.expectExit(cmd, output, 0, messages...)
	var got, want []string
	for key, content := range readObjects(l.t, l.server, job+"/") {
		if job == "labels" {
			got = append(got, strings.Fields(strings.ReplaceAll(content, " ", ""))...)
		} else {
			got = append(got, key+content)
		}
	}
	for name, image := range l.images {
		want = append(want, map[string]string{
			"labels":     fmt.Sprintf(`{"path":"s3://bucket/in/%s","bytes_read":%d}`, strings.ReplaceAll(name, " ", ""), len(image)),
			"thumbnails": "thumbnails/" + name + image[:min(len(image), thumbnailBytes)], "copies": "copies/" + name + image,
		}[job])
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		l.t.Errorf("%s: got %d results that begin with %.80q, want %d:\n%s", job, len(got), got[:min(len(got), 1)], len(want), output)
	}
	l.checkSignaturesAreSecret(output.String())
}

func (l *storeLab) checkSignaturesAreSecret(output string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	check := func(where string, text []byte) {
		if slices.ContainsFunc(l.signatures, func(signature string) bool { return bytes.Contains(text, []byte(signature)) }) {
			l.t.Errorf("%s has a signature", where)
		}
	}
	check("the output", []byte(output))
	_ = filepath.WalkDir(l.dir, func(path string, entry fs.DirEntry, err error) error {
		if info, _ := os.Lstat(path); info != nil && info.Mode().IsRegular() && info.Mode()&0o100 == 0 { // Copies of weir are large.
			text, _ := os.ReadFile(path)
			check(path, text)
		}
		return nil
	})
}

// callerBytes returns how many bytes the caller has sent and received, with all headers.
func (l *storeLab) callerBytes() (total int) {
	const counters = "/sys/class/net/switch/statistics/"
	out, err := exec.Command("ip", "netns", "exec", l.namespace("caller"), "cat", counters+"rx_bytes", counters+"tx_bytes").Output()
	for field := range strings.FieldsSeq(string(out)) {
		n, parseErr := strconv.Atoi(field)
		total, err = total+n, errors.Join(err, parseErr)
	}
	if err != nil {
		l.t.Fatal(err)
	}
	return total
}

// runAndMeasure runs a job from the start, and returns its seconds, and the caller's traffic in percent of the images.
func (l *storeLab) runAndMeasure(job string) (seconds, percent float64) {
	l.sh(`rm -rf "$LAB/caller/` + job + `.data"`)
	removeObjects(l.t, l.server, job+"/")
	imageBytes, before, startedAt := 0, l.callerBytes(), time.Now()
	for _, image := range l.images {
		imageBytes += len(image)
	}
	cmd, output := l.start(fmt.Sprintf("exec weir run %s.yaml --on a,b,c --data-dir %[1]s.data", job))
	defer time.AfterFunc(5*time.Minute, func() { _ = cmd.Process.Kill() }).Stop()
	_ = cmd.Wait() // finishJob checks the exit code.
	seconds, percent = time.Since(startedAt).Seconds(), 100*float64(l.callerBytes()-before)/float64(imageBytes)
	l.finishJob(job, cmd, output)
	l.t.Logf("%s: %.1f s, %.2f %%\n%s", job, seconds, percent, output)
	return seconds, percent
}

// prepareHosts runs a function on the hosts. Only the first run copies weir and uv to them.
func (l *storeLab) prepareHosts() {
	l.write("warm.py", "def same(doc):\n    return doc\n")
	l.write("warm.yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: stdin}\n  work: {function: 'warm.py:same'}\n  out: {sink: stdout}\n")
	l.expectOutput("echo 1 | weir run warm.yaml --on a,b,c", "1\n")
}

// blockTransfer makes the nth signed request of a method hang until its sender is gone, and returns its host.
func (l *storeLab) blockTransfer(method string, nth int) <-chan string {
	blocked := make(chan string, 1)
	l.setIntercept(func(host string, w http.ResponseWriter, r *http.Request) bool {
		l.mu.Lock()
		isTransfer := host != "" && r.Method == method && (method == http.MethodPut || !r.URL.Query().Has("uploadId"))
		if isTransfer {
			nth--
		}
		isDue := isTransfer && nth == 0
		l.mu.Unlock()
		if isDue {
			_, _ = io.Copy(io.Discard, r.Body)
			blocked <- host
			<-r.Context().Done()
		}
		return isDue
	})
	return blocked
}

func (l *storeLab) awaitBlocked(blocked <-chan string, cmd *exec.Cmd, output fmt.Stringer) string {
	ctx, cancel := context.WithTimeout(l.t.Context(), clitest.WaitTimeout)
	defer cancel()
	select {
	case host := <-blocked:
		return host
	case <-ctx.Done():
		killAndWait(cmd)
		l.t.Fatalf("no host has transferred a file:\n%s", output)
		return ""
	}
}

// mixedImageSizes has images that fit into a record, one that does not, and one whose copy has several parts.
var mixedImageSizes = append(slices.Repeat([]int{100_000}, 40), 0, 2<<20, 11<<20)

func TestHostsUseTheStore(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Run("only names pass through the caller", func(t *testing.T) {
		l := newStoreLab(t, mixedImageSizes...)
		l.setIntercept(func(host string, _ http.ResponseWriter, r *http.Request) bool {
			isDownload := r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/bucket/in/")
			if isUpload := r.Method == http.MethodPut && r.ContentLength > 10_000; host == "" && (isDownload || isUpload) {
				t.Errorf("the caller has sent %s %s", r.Method, r.URL.Path)
			}
			return false
		})
		for job := range imagePipelines {
			cmd, output := l.startJob(job)
			l.finishJob(job, cmd, output)
		}
	})
	t.Run("a host is cut off, and one reaches another server", func(t *testing.T) {
		l := newStoreLab(t, mixedImageSizes...)
		l.sh(`ip -n "$NET-a" route add unreachable 10.77.0.8; ip -n "$NET-b" addr add 10.77.0.8/32 dev lo
			ip netns exec "$NET-b" sh -c 'echo 1 >/proc/sys/net/ipv4/conf/wire/arp_ignore'`)
		l.serve("b", labStoreAddr, func(w http.ResponseWriter, r *http.Request) {
			if isProbe := r.Method == http.MethodHead || r.Method == http.MethodGet && r.URL.Query().Has("uploadId"); !isProbe {
				t.Errorf("the other server has got %s %s", r.Method, r.URL.Path)
			}
		})
		cmd, output := l.start("exec weir run thumbnails.yaml --on a,b --log-level debug")
		l.finishJob("thumbnails", cmd, output)
		for _, reason := range []string{"no route to host", "another server responds under its name"} {
			if !strings.Contains(output.String(), reason+"), so its files pass through") {
				t.Errorf("the summary lacks %q:\n%s", reason, output)
			}
		}
	})
	for _, c := range []struct{ job, method string }{{"labels", http.MethodGet}, {"copies", http.MethodPut}} {
		t.Run("a host and the command are killed in a "+c.method, func(t *testing.T) {
			l := newStoreLab(t, mixedImageSizes...)
			blocked := l.blockTransfer(c.method, 10)
			cmd, output := l.startJob(c.job)
			l.awaitBlocked(blocked, cmd, output)
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			_ = cmd.Wait()
			l.awaitIdle("caller", "a", "b", "c")

			blocked = l.blockTransfer(c.method, 1)
			cmd, output = l.startJob(c.job)
			l.killNode(l.awaitBlocked(blocked, cmd, output))
			l.finishJob(c.job, cmd, output)
		})
	}
}

// TestCallerTraffic runs two jobs on 300 images of 1 MB, first with a fast link to the caller, and then with 1 MB a second.
func TestCallerTraffic(t *testing.T) {
	tier.In(t, tier.Figures)
	l := newStoreLab(t, slices.Repeat([]int{1_000_000}, 300)...)
	l.prepareHosts()
	unlimited := make(map[string]float64)
	for _, job := range []string{"labels", "thumbnails"} {
		var percent float64
		unlimited[job], percent = l.runAndMeasure(job)
		tier.AtMost(t, "the caller's traffic in percent of the images, for "+job, percent, 2)
	}
	l.sh(`ip netns exec "$NET-caller" tc qdisc add dev switch root tbf rate 1mbps burst 64kb latency 1s
		ip -n "$NET-caller" link add inbound up type ifb
		ip netns exec "$NET-caller" tc qdisc add dev inbound root tbf rate 1mbps burst 64kb latency 1s
		ip netns exec "$NET-caller" tc qdisc add dev switch ingress
		ip netns exec "$NET-caller" tc filter add dev switch ingress u32 match u32 0 0 action mirred egress redirect dev inbound`)
	for job, seconds := range unlimited {
		limited, _ := l.runAndMeasure(job)
		tier.AtMost(t, "time with a link of 1 MB/s to the caller, relative to a fast one, for "+job, limited/seconds, 1.1)
	}
}

const threadPoolScript = `
import boto3, botocore.config, concurrent.futures
s3 = boto3.client("s3", config=botocore.config.Config(max_pool_connections=32))
pages = s3.get_paginator("list_objects_v2").paginate(Bucket="bucket", Prefix="in/")
with concurrent.futures.ThreadPoolExecutor(32) as pool:
    size = lambda key: len(s3.get_object(Bucket="bucket", Key=key)["Body"].read())
    assert sum(pool.map(size, [o["Key"] for page in pages for o in page.get("Contents", [])])) == 5000 * 2000
`

// TestSmallObjectsBesideBoto3 reads 5,000 objects of 2 KB from a store that takes 30 ms for each request.
func TestSmallObjectsBesideBoto3(t *testing.T) {
	tier.In(t, tier.Figures)
	tier.Need(t, "uv")
	l := newStoreLab(t, slices.Repeat([]int{2000}, 5000)...)
	l.sh(`uv pip install --quiet --python /usr/bin/python3 --link-mode copy --target "$LAB/boto" boto3; chmod -R a+rX "$LAB/boto"
		/usr/bin/python3 -m compileall -q "$LAB/boto"`)
	l.write("pool.py", threadPoolScript)
	l.prepareHosts()
	l.setIntercept(func(string, http.ResponseWriter, *http.Request) bool {
		time.Sleep(30 * time.Millisecond)
		return false
	})
	timed := func(command string) float64 {
		removeObjects(t, l.server, "labels/")
		startedAt := time.Now()
		if cmd, output := l.start(command); cmd.Wait() != nil {
			t.Fatalf("%s: %v\n%s", command, cmd.ProcessState, output)
		}
		t.Logf("%s: %v", command, time.Since(startedAt))
		return time.Since(startedAt).Seconds()
	}
	pool := timed("env -u AWS_PROFILE PYTHONPATH=../boto python3 pool.py") // boto3 rejects an empty profile.
	tier.AtMost(t, "time for 5,000 small objects, relative to 32 threads with boto3", timed("weir run labels.yaml --data-dir here")/pool, 1.2)
	tier.AtMost(t, "the same on three hosts", timed("weir run labels.yaml --data-dir hosts --on a,b,c")/pool, 1.2)
}
