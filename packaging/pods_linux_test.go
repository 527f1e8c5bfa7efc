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
	// patience is how long a test waits for a state.
	patience = 2 * time.Minute
	// subnet is that of the pods, in a network namespace that has no other link.
	subnet = "10.9.0."
)

// kubelet stands in for Kubernetes. It runs the pods of the manifests, probes them, and lists those of the Service in their hosts file.
// Only the goroutine that made it may use it, since only that goroutine's thread is in the pods' network.
type kubelet struct {
	t *testing.T
	*manifests
	image   pulled
	secret  string
	dir     string
	pods    []*pod // all that ever ran
	address int    // the last byte of the last pod's address
	hosts   string
}

type pod struct {
	name      string
	address   int
	template  corev1.PodTemplateSpec
	container container
	log       string // the path of its stderr
	process   *os.Process
	exited    chan struct{}
	exit      error // is set before exited is closed
	deleted   bool
	ready     bool
	lastLive  time.Time
}

func (p *pod) ip() string { return subnet + strconv.Itoa(p.address) }

func (p *pod) spec() corev1.Container { return p.template.Spec.Containers[0] }

func newKubelet(t *testing.T, m *manifests, image pulled, secret string) *kubelet {
	t.Helper()
	runtime.LockOSThread() // The thread ends with the goroutine, and the network with it.
	check(t, unix.Unshare(unix.CLONE_NEWNET))
	execute(t, "ip", "link", "add", "pods", "address", "02:00:00:00:00:fe", "type", "bridge")
	execute(t, "ip", "address", "add", subnet+"254/24", "dev", "pods")
	execute(t, "ip", "link", "set", "pods", "up")
	k := &kubelet{t: t, manifests: m, image: image, secret: secret, dir: t.TempDir()}
	check(t, tree{"hosts": nil, "resolv.conf": []byte("nameserver 127.0.0.1\n")}.write(k.dir))
	t.Cleanup(func() {
		for _, p := range k.pods {
			_ = p.process.Kill() // It may have exited.
			<-p.exited
			if t.Failed() {
				t.Logf("the log of %s at %s:\n%s", p.name, p.ip(), readFile(t, p.log))
			}
		}
	})
	return k
}

// create starts a pod with a new address.
func (k *kubelet) create(name string, template corev1.PodTemplateSpec) *pod {
	k.address++
	p := &pod{name: name, address: k.address, template: template}
	security := template.Spec.SecurityContext
	p.container = container{
		Hostname: name,
		Network: []string{
			"link set lo up",
			fmt.Sprintf("link set eth0 address 02:00:00:00:00:%02x up", p.address),
			"address add " + p.ip() + "/24 dev eth0",
		},
		Root: k.image.root,
		Mounts: []mount{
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
		p.container.Mounts = append(p.container.Mounts, mount{k.volume(p, m.Name), m.MountPath, m.ReadOnly})
	}
	var references []string
	for _, variable := range p.spec().Env {
		value := k.value(p, variable)
		p.container.Env = append(p.container.Env, variable.Name+"="+value)
		references = append(references, "$("+variable.Name+")", value)
	}
	if len(p.spec().Command) > 0 {
		p.container.Command = slices.Clone(p.spec().Command)
	}
	for _, arg := range p.spec().Args {
		p.container.Command = append(p.container.Command, strings.NewReplacer(references...).Replace(arg))
	}
	k.start(p)
	return p
}

// value returns the value of a pod's variable.
func (k *kubelet) value(p *pod, variable corev1.EnvVar) string {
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

// volume returns the directory of a pod's volume. That of a claim outlives the pod.
func (k *kubelet) volume(p *pod, name string) string {
	t := k.t
	for _, volume := range p.template.Spec.Volumes {
		switch {
		case volume.Name != name:
		case volume.EmptyDir != nil:
			dir := t.TempDir()
			check(t, os.Chmod(dir, 0o777))
			return dir
		case volume.ConfigMap != nil && volume.ConfigMap.Name == k.pipeline.Name:
			dir := t.TempDir()
			check(t, os.Chmod(dir, 0o755))
			for file, text := range k.pipeline.Data {
				check(t, tree{file: []byte(text)}.write(dir))
			}
			return dir
		}
	}
	if !slices.ContainsFunc(k.servers.Spec.VolumeClaimTemplates, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name }) {
		t.Fatalf("%s has no volume %s", p.name, name)
	}
	dir := filepath.Join(k.claims(p.name), name)
	check(t, os.MkdirAll(filepath.Join(dir, "lost+found"), 0o755))
	for _, group := range p.container.Groups {
		check(t, os.Chown(dir, 0, group))
		check(t, os.Chmod(dir, 0o775|os.ModeSetgid))
	}
	return dir
}

// claims is the directory of the persistent volumes of a pod.
func (k *kubelet) claims(pod string) string { return filepath.Join(k.dir, "claims", pod) }

// start starts a pod's container.
func (k *kubelet) start(p *pod) {
	t := k.t
	p.container.makeMountPoints(t)
	p.log = filepath.Join(t.TempDir(), "log")
	stderr, err := os.Create(p.log)
	check(t, err)
	defer stderr.Close()
	cmd := exec.Command("/proc/self/exe", containerArg)
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS}
	stdin, err := cmd.StdinPipe()
	check(t, err)
	defer stdin.Close()
	check(t, cmd.Start())
	p.process = cmd.Process
	p.exited = make(chan struct{})
	p.lastLive = time.Now()
	k.pods = append(k.pods, p)
	go func() { // ends with the process
		p.exit = cmd.Wait()
		close(p.exited)
	}()
	link := fmt.Sprint("pod", len(k.pods))
	execute(t, "ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", strconv.Itoa(p.process.Pid))
	execute(t, "ip", "link", "set", link, "master", "pods", "up")
	check(t, json.NewEncoder(stdin).Encode(p.container))
}

// crash kills a pod's container, and starts it again with the same name, address and volumes.
func (k *kubelet) crash(p *pod) *pod {
	p.deleted = true
	check(k.t, p.process.Kill())
	<-p.exited
	again := &pod{name: p.name, address: p.address, template: p.template, container: p.container}
	k.start(again)
	return again
}

// delete sends SIGTERM to the pods, and waits until they have exited with code 0.
func (k *kubelet) delete(pods ...*pod) {
	k.t.Helper()
	for _, p := range pods {
		p.deleted = true
		check(k.t, p.process.Signal(syscall.SIGTERM))
	}
	k.await("the deleted pods have exited", func() bool {
		return !slices.ContainsFunc(pods, func(p *pod) bool { return !closed(p.exited) })
	})
	for _, p := range pods {
		if p.exit != nil {
			k.t.Fatalf("%s after SIGTERM: %v", p.name, p.exit)
		}
	}
}

// await looks after the pods until a condition holds.
func (k *kubelet) await(what string, holds func() bool) {
	k.t.Helper()
	began := time.Now()
	for k.sync(); !holds(); k.sync() {
		if time.Since(began) > patience {
			k.t.Fatalf("it is not true after %v that %s", patience, what)
		}
		time.Sleep(200 * time.Millisecond)
	}
	k.t.Logf("%5.1f s until %s", time.Since(began).Seconds(), what)
}

// sync probes the pods and updates the hosts file. It fails the test where Kubernetes would restart a container.
func (k *kubelet) sync() {
	k.t.Helper()
	hosts := "127.0.0.1 localhost\n"
	for _, p := range k.pods {
		if p.deleted {
			continue
		}
		if closed(p.exited) {
			k.t.Fatalf("%s has exited by itself: %v", p.name, p.exit)
		}
		liveness := p.spec().LivenessProbe
		if p.probe(liveness) {
			p.lastLive = time.Now()
		}
		if time.Since(p.lastLive) > time.Duration(liveness.PeriodSeconds*liveness.FailureThreshold)*time.Second {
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
		check(k.t, os.WriteFile(filepath.Join(k.dir, "hosts"), []byte(hosts), 0o644))
	}
}

func (p *pod) probe(probe *corev1.Probe) bool {
	_, ok := p.get(probe.HTTPGet.Port.String(), probe.HTTPGet.Path, time.Duration(probe.TimeoutSeconds)*time.Second)
	return ok
}

// get asks a named port of the pod, and reports whether the answer was 200. An http.Client would dial on another thread, outside
// the pods' network.
func (p *pod) get(port, path string, timeout time.Duration) ([]byte, bool) {
	i := slices.IndexFunc(p.spec().Ports, func(c corev1.ContainerPort) bool { return c.Name == port })
	addr := fmt.Sprint(p.ip(), ":", p.spec().Ports[i].ContainerPort)
	conn, err := net.DialTimeout("tcp4", addr, 200*time.Millisecond)
	if err != nil {
		return nil, false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout)) // If this or the write fails, so does the read.
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", path, addr)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, false
	}
	body, err := io.ReadAll(response.Body)
	return body, err == nil && response.StatusCode == http.StatusOK
}

// exec is kubectl exec -i. It returns a function that waits until the command has exited with code 0.
func (k *kubelet) exec(p *pod, stdin io.Reader, command ...string) (wait func()) {
	c := p.container
	args := []string{"--target", strconv.Itoa(p.process.Pid), "--net", "--mount", "--pid", "--uts", "--root", "--wd",
		"--setuid", strconv.Itoa(c.User), "--setgid", strconv.Itoa(c.Group)}
	cmd := exec.Command("nsenter", append(args, command...)...)
	cmd.Env = c.Env
	cmd.Stdin = stdin
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	check(k.t, cmd.Start())
	exited := make(chan struct{})
	var exit error
	go func() { // ends with the command, which ends with the pod at the latest
		exit = cmd.Wait()
		close(exited)
	}()
	return func() {
		k.t.Helper()
		k.await(fmt.Sprint(command, " has exited in ", p.name), func() bool { return closed(exited) })
		if exit != nil {
			k.t.Fatalf("%s in %s: %v\n%s", command, p.name, exit, &out)
		}
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
