package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// awaitTimeout is how long a test waits for a condition.
	awaitTimeout = 2 * time.Minute
	// podSubnet is the address prefix of the pods. Their network namespace has no other link.
	podSubnet = "10.9.0."
)

// fakeKubelet simulates the parts of Kubernetes that the example needs. It runs the pods of the manifests, probes
// them, and lists the pods of the Service in their hosts file. Only the goroutine that created it may use it, because
// only that goroutine's thread is in the pods' network namespace.
type fakeKubelet struct {
	t *testing.T
	*manifests
	image     pulledImage
	secret    string
	dir       string
	pods      []*pod // every pod that has ever run
	lastOctet int    // the last byte of the newest pod's IP address
	hosts     string
}

type pod struct {
	name       string
	octet      int
	template   corev1.PodTemplateSpec
	container  containerSpec
	log        string // the path of its stderr
	process    *os.Process
	exited     chan struct{}
	exitErr    error // set before exited is closed
	deleted    bool
	ready      bool
	lastLiveAt time.Time
}

func (p *pod) ip() string { return podSubnet + strconv.Itoa(p.octet) }

func (p *pod) spec() corev1.Container { return p.template.Spec.Containers[0] }

func newFakeKubelet(t *testing.T, m *manifests, image pulledImage, secret string) *fakeKubelet {
	t.Helper()
	runtime.LockOSThread() // The thread exits with the goroutine, and takes the network namespace with it.
	must(t, unix.Unshare(unix.CLONE_NEWNET))
	runProgram(t, "ip", "link", "add", "pods", "address", "02:00:00:00:00:fe", "type", "bridge")
	runProgram(t, "ip", "address", "add", podSubnet+"254/24", "dev", "pods")
	runProgram(t, "ip", "link", "set", "pods", "up")
	k := &fakeKubelet{t: t, manifests: m, image: image, secret: secret, dir: t.TempDir()}
	must(t, fileTree{"hosts": nil, "resolv.conf": []byte("nameserver 127.0.0.1\n")}.writeToDir(k.dir))
	t.Cleanup(func() {
		for _, p := range k.pods {
			_ = p.process.Kill() // It may have exited already.
			<-p.exited
			if t.Failed() {
				t.Logf("the log of %s at %s:\n%s", p.name, p.ip(), readFile(t, p.log))
			}
		}
	})
	return k
}

// createPod starts a pod with a new IP address.
func (k *fakeKubelet) createPod(name string, template corev1.PodTemplateSpec) *pod {
	k.lastOctet++
	p := &pod{name: name, octet: k.lastOctet, template: template}
	security := template.Spec.SecurityContext
	p.container = containerSpec{
		Hostname: name,
		Network: []string{
			"link set lo up",
			fmt.Sprintf("link set eth0 address 02:00:00:00:00:%02x up", p.octet),
			"address add " + p.ip() + "/24 dev eth0",
		},
		Root: k.image.root,
		Mounts: []bindMount{
			{filepath.Join(k.dir, "hosts"), "/etc/hosts", true},
			{filepath.Join(k.dir, "resolv.conf"), "/etc/resolv.conf", true},
			{os.DevNull, os.DevNull, false},
		},
		User:    int(*security.RunAsUser),
		Group:   int(*security.RunAsGroup),
		Dir:     k.image.config.WorkingDir,
		Command: slices.Clone(k.image.config.Entrypoint),
		Env:     slices.Clone(k.image.config.Env),
	}
	if security.FSGroup != nil {
		p.container.Groups = []int{int(*security.FSGroup)}
	}
	for _, m := range p.spec().VolumeMounts {
		p.container.Mounts = append(p.container.Mounts, bindMount{k.volumeDir(p, m.Name), m.MountPath, m.ReadOnly})
	}
	var references []string
	for _, variable := range p.spec().Env {
		value := k.envValue(p, variable)
		p.container.Env = append(p.container.Env, variable.Name+"="+value)
		references = append(references, "$("+variable.Name+")", value)
	}
	if len(p.spec().Command) > 0 {
		p.container.Command = slices.Clone(p.spec().Command)
	}
	for _, arg := range p.spec().Args {
		p.container.Command = append(p.container.Command, strings.NewReplacer(references...).Replace(arg))
	}
	k.startContainer(p)
	return p
}

// envValue returns the value of one of a pod's environment variables.
func (k *fakeKubelet) envValue(p *pod, variable corev1.EnvVar) string {
	switch from := variable.ValueFrom; {
	case from == nil:
		return variable.Value
	case from.FieldRef != nil && from.FieldRef.FieldPath == "metadata.name":
		return p.name
	case from.FieldRef != nil && from.FieldRef.FieldPath == "status.podIP":
		return p.ip()
	case from.SecretKeyRef != nil && from.SecretKeyRef.Name == "weir-secret" && from.SecretKeyRef.Key == "secret": // as in the manual
		return k.secret
	}
	k.t.Fatalf("the variable %s has an unknown source", variable.Name)
	return ""
}

// volumeDir returns the directory behind a pod's volume. The directory of a persistent volume claim outlives the pod.
func (k *fakeKubelet) volumeDir(p *pod, name string) string {
	t := k.t
	for _, volume := range p.template.Spec.Volumes {
		switch {
		case volume.Name != name:
		case volume.EmptyDir != nil:
			dir := t.TempDir()
			must(t, os.Chmod(dir, 0o777))
			return dir
		case volume.ConfigMap != nil && volume.ConfigMap.Name == k.pipeline.Name:
			dir := t.TempDir()
			must(t, os.Chmod(dir, 0o755))
			for file, text := range k.pipeline.Data {
				must(t, fileTree{file: []byte(text)}.writeToDir(dir))
			}
			return dir
		}
	}
	if !slices.ContainsFunc(k.servers.Spec.VolumeClaimTemplates, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name }) {
		t.Fatalf("%s has no volume %s", p.name, name)
	}
	dir := filepath.Join(k.claimsDir(p.name), name)
	must(t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o755))
	for _, group := range p.container.Groups {
		must(t, os.Chown(dir, 0, group))
		must(t, os.Chmod(dir, 0o775|os.ModeSetgid))
	}
	return dir
}

// claimsDir returns the directory that holds a pod's persistent volumes.
func (k *fakeKubelet) claimsDir(pod string) string { return filepath.Join(k.dir, "claims", pod) }

// startContainer starts a pod's container.
func (k *fakeKubelet) startContainer(p *pod) {
	t := k.t
	p.container.makeMountPoints(t)
	p.log = filepath.Join(t.TempDir(), "log")
	stderr, err := os.Create(p.log)
	must(t, err)
	defer stderr.Close()
	cmd := exec.Command("/proc/self/exe", containerArg)
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS}
	stdin, err := cmd.StdinPipe()
	must(t, err)
	defer stdin.Close()
	must(t, cmd.Start())
	p.process = cmd.Process
	p.exited = make(chan struct{})
	p.lastLiveAt = time.Now()
	k.pods = append(k.pods, p)
	go func() { // exits with the process
		p.exitErr = cmd.Wait()
		close(p.exited)
	}()
	link := fmt.Sprint("pod", len(k.pods))
	runProgram(t, "ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", strconv.Itoa(p.process.Pid))
	runProgram(t, "ip", "link", "set", link, "master", "pods", "up")
	must(t, json.NewEncoder(stdin).Encode(p.container))
}

// crashAndRestart kills a pod's container, and restarts it with the same name, address and volumes.
func (k *fakeKubelet) crashAndRestart(p *pod) *pod {
	p.deleted = true
	must(k.t, p.process.Kill())
	<-p.exited
	again := &pod{name: p.name, octet: p.octet, template: p.template, container: p.container}
	k.startContainer(again)
	return again
}

// deletePods sends SIGTERM to the pods, and waits until they have exited with code 0.
func (k *fakeKubelet) deletePods(pods ...*pod) {
	k.t.Helper()
	for _, p := range pods {
		p.deleted = true
		must(k.t, p.process.Signal(syscall.SIGTERM))
	}
	k.await("the deleted pods have exited", func() bool {
		return !slices.ContainsFunc(pods, func(p *pod) bool { return !isClosed(p.exited) })
	})
	for _, p := range pods {
		if p.exitErr != nil {
			k.t.Fatalf("%s after SIGTERM: %v", p.name, p.exitErr)
		}
	}
}

// await calls syncPods until cond is true.
func (k *fakeKubelet) await(what string, cond func() bool) {
	k.t.Helper()
	began := time.Now()
	for k.syncPods(); !cond(); k.syncPods() {
		if time.Since(began) > awaitTimeout {
			k.t.Fatalf("it is not true after %v that %s", awaitTimeout, what)
		}
		time.Sleep(200 * time.Millisecond)
	}
	k.t.Logf("%5.1f s until %s", time.Since(began).Seconds(), what)
}

// syncPods probes the pods and updates the hosts file. It fails the test if Kubernetes would restart a container.
func (k *fakeKubelet) syncPods() {
	k.t.Helper()
	hosts := "127.0.0.1 localhost\n"
	for _, p := range k.pods {
		if p.deleted {
			continue
		}
		if isClosed(p.exited) {
			k.t.Fatalf("%s has exited by itself: %v", p.name, p.exitErr)
		}
		liveness := p.spec().LivenessProbe
		if p.probe(liveness) {
			p.lastLiveAt = time.Now()
		}
		if time.Since(p.lastLiveAt) > time.Duration(liveness.PeriodSeconds*liveness.FailureThreshold)*time.Second {
			k.t.Fatalf("%s fails its liveness probe", p.name)
		}
		p.ready = p.probe(p.spec().ReadinessProbe)
		selected := labels.SelectorFromSet(k.service.Spec.Selector).Matches(labels.Set(p.template.Labels))
		if selected && (p.ready || k.service.Spec.PublishNotReadyAddresses) {
			hosts += p.ip() + " " + k.service.Name + "\n"
		}
	}
	if hosts != k.hosts {
		k.hosts = hosts
		must(k.t, os.WriteFile(filepath.Join(k.dir, "hosts"), []byte(hosts), 0o644))
	}
}

func (p *pod) probe(probe *corev1.Probe) bool {
	_, ok := p.httpGet(probe.HTTPGet.Port.String(), probe.HTTPGet.Path, time.Duration(probe.TimeoutSeconds)*time.Second)
	return ok
}

// httpGet sends a GET request to a named port of the pod, and reports whether the status was 200. It cannot use an
// http.Client, which would dial on another thread, outside the pods' network namespace.
func (p *pod) httpGet(port, path string, timeout time.Duration) ([]byte, bool) {
	i := slices.IndexFunc(p.spec().Ports, func(c corev1.ContainerPort) bool { return c.Name == port })
	addr := fmt.Sprint(p.ip(), ":", p.spec().Ports[i].ContainerPort)
	conn, err := net.DialTimeout("tcp4", addr, 200*time.Millisecond)
	if err != nil {
		return nil, false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout)) // If this or the write fails, the read fails too.
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", path, addr)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, false
	}
	body, err := io.ReadAll(response.Body)
	return body, err == nil && response.StatusCode == http.StatusOK
}

// exec is the equivalent of kubectl exec -i. The returned function waits until the command has exited with code 0.
func (k *fakeKubelet) exec(p *pod, stdin io.Reader, command ...string) (wait func()) {
	c := p.container
	args := []string{"--target", strconv.Itoa(p.process.Pid), "--net", "--mount", "--pid", "--uts", "--root", "--wd",
		"--setuid", strconv.Itoa(c.User), "--setgid", strconv.Itoa(c.Group)}
	cmd := exec.Command("nsenter", append(args, command...)...)
	cmd.Env = c.Env
	cmd.Stdin = stdin
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	must(k.t, cmd.Start())
	exited := make(chan struct{})
	var exit error
	go func() { // exits with the command, at the latest when the pod stops
		exit = cmd.Wait()
		close(exited)
	}()
	return func() {
		k.t.Helper()
		k.await(fmt.Sprint(command, " has exited in ", p.name), func() bool { return isClosed(exited) })
		if exit != nil {
			k.t.Fatalf("%s in %s: %v\n%s", command, p.name, exit, &out)
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
