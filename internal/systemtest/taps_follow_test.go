package systemtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/tier"
)

// podsPipeline tails container logs. No multiline event ends by timeout, so a slow machine cannot split one.
const podsPipeline = `
pipeline: pods
graph: in -> out
roles:
  in:  {tap: {glob: ['containers/*.log', 'pods/*[02468]/*.log', 'pods/*[048]/0.log.*'], follow: true, format: cri, multiline: {start: '^(event|last)', wait: 1h}}}
  out: {sink: {file: out.txt}}
`

// A podLog writes the log of a container in CRI format. A write may end anywhere within an event or a line.
type podLog struct {
	*testCluster
	number, events, rotations int
	unwritten                 string
}

func (p *podLog) file() string { return p.path(fmt.Sprintf("pods/%d/0.log", p.number)) }

func (p *podLog) must(err error) {
	if err != nil {
		p.t.Fatal(err)
	}
}

func podEvent(pod, n int) string {
	return fmt.Sprintf("event %d %d failed\n\tat a\n\tat b%[2]d", pod, n)
}

func (p *podLog) add(lines ...string) {
	for _, line := range lines {
		p.unwritten += "2026-03-01T12:00:00Z " + line + "\n"
	}
}

// grow adds one event each to stdout and stderr, with their lines interleaved.
func (p *podLog) grow(rng *rand.Rand) {
	p.add(fmt.Sprintf("stdout P event %d %d fa", p.number, p.events), fmt.Sprintf("stderr F event %d %d failed", p.number, p.events+1),
		"stdout F iled", "stdout F \tat a", "stderr F \tat a", fmt.Sprint("stderr F \tat b", p.events+1), fmt.Sprint("stdout F \tat b", p.events))
	p.events += 2
	p.write(len(p.unwritten) - rng.IntN(200))
}

func (p *podLog) write(n int) {
	p.must(os.MkdirAll(filepath.Dir(p.file()), 0o700))
	f, err := os.OpenFile(p.file(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	p.must(err)
	_, err = f.WriteString(p.unwritten[:n])
	p.must(errors.Join(err, f.Close()))
	p.unwritten = p.unwritten[n:]
}

// rotate rotates the file at a line boundary, as the kubelet, Docker or logrotate would, or replaces it with a copy, as
// rsync would. The pod's number selects the method.
func (p *podLog) rotateCommand() {
	name := func(n int) string { return fmt.Sprint(p.file(), ".", n) }
	if p.number%4 == 3 {
		p.copy(p.file(), p.path("transfer"))
		p.must(os.Rename(p.path("transfer"), p.file()))
		return
	}
	p.write(strings.IndexByte(p.unwritten, '\n') + 1)
	p.rotations++
	if p.number%8 < 5 && p.number%8 != 2 {
		p.compressPrevious(name(20260301000 + p.rotations - 1))
		p.must(os.Rename(p.file(), name(20260301000+p.rotations)))
		p.write(0)
		return
	}
	p.compressPrevious(name(1))
	for n := p.rotations - 1; n > 0; n-- {
		p.must(os.Rename(name(n)+".gz", name(n+1)+".gz"))
	}
	if p.number%8 == 6 {
		p.copy(p.file(), name(1))
		p.must(os.Truncate(p.file(), 0))
		return
	}
	p.must(os.Rename(p.file(), name(1)))
	p.write(0)
}

func (p *podLog) copy(from, to string) {
	content, err := os.ReadFile(from)
	p.must(err)
	if filepath.Ext(to) == ".gz" {
		content = []byte(taptest.Compress(p.t, ".gz", string(content)))
	}
	p.must(os.WriteFile(to, content, 0o600))
}

// compressPrevious compresses the file from the previous rotation, if there was one. The result has a current mtime.
func (p *podLog) compressPrevious(path string) {
	if p.rotations > 1 {
		p.copy(path, path+".gz")
		p.must(os.Remove(path))
	}
}

func (p *podLog) link() string { return p.path(fmt.Sprintf("containers/pod%d_app.log", p.number)) }

func (p *podLog) finish() {
	p.add("stdout F last", "stderr F last")
	p.write(len(p.unwritten))
}

// countPodEvents returns how many events of each pod the sink has. They must be complete, unique and in order.
func countPodEvents(tc *testCluster) map[int]int {
	text, _ := os.ReadFile(tc.path("out.txt")) // The file may not exist yet.
	counts := make(map[int]int)
	for line := range strings.Lines(string(text)) {
		var event struct{ Message string }
		if json.Unmarshal([]byte(line), &event) != nil {
			break // The sink is still writing this line.
		}
		var pod int
		if _, _ = fmt.Sscanf(event.Message, "event %d", &pod); event.Message == podEvent(pod, counts[pod]) {
			counts[pod]++
		} else if event.Message != "last" {
			tc.failWithLogs(fmt.Sprintf("got %q, want %q", event.Message, podEvent(pod, counts[pod])))
		}
	}
	return counts
}

// TestFollowedPodLogsSurviveKills lets logs grow, rotate, appear and disappear, while the only node is repeatedly
// suspended and killed. Every second log is reached through a symlink. For some, the rotated files match the glob too.
func TestFollowedPodLogsSurviveKills(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	files, kills := tier.Size(20, 200), tier.Size(3, 30)
	tc := newTestCluster(t, podsPipeline, "all=in out")
	node, rng := tc.node("all"), rand.New(rand.NewPCG(1, 0))
	var all, ended []*podLog
	addPod := func() *podLog {
		p := &podLog{testCluster: tc, number: len(all)}
		p.grow(rng)
		if p.number%2 == 1 {
			p.must(errors.Join(os.MkdirAll(p.path("containers"), 0o700), os.Symlink(p.file(), p.link())))
		}
		all = append(all, p)
		return p
	}
	pods := make([]*podLog, files)
	for i := range pods {
		pods[i] = addPod()
	}
	churn := func(steps int) {
		for range steps {
			switch i, roll := rng.IntN(files), rng.IntN(100); {
			case roll < 2:
				pods[i].finish()
				ended = append(ended, pods[i])
				pods[i] = addPod()
			case roll < 12:
				pods[i].rotateCommand()
			default:
				pods[i].grow(rng)
			}
			time.Sleep(100 * time.Millisecond / time.Duration(files))
		}
	}
	awaitEvents := func(pods ...*podLog) {
		tc.waitFor("the events of the pods that have ended", func() bool {
			counts := countPodEvents(tc)
			return !slices.ContainsFunc(pods, func(p *podLog) bool { return counts[p.number] < p.events })
		})
	}
	for range kills {
		node.start()
		brief := addPod()
		brief.finish()
		awaitEvents(brief)
		counts := countPodEvents(tc)
		for _, p := range append(ended, brief) {
			if counts[p.number] == p.events {
				p.must(errors.Join(os.RemoveAll(p.link()), os.RemoveAll(filepath.Dir(p.file()))))
			}
		}
		churn(files * (5 + rng.IntN(20)))
		pods[0].must(node.cmd.Process.Signal(syscall.SIGSTOP))
		churn(files * 5)
		pods[0].must(node.cmd.Process.Signal(syscall.SIGCONT))
		churn(files * rng.IntN(10))
		tc.kill(node)
		churn(files * 3)
	}
	node.start()
	for _, p := range pods {
		p.finish()
	}
	awaitEvents(all...)
}

// TestFigureQuietFiles measures the cost of tailing 2,000 idle files, and how soon a new line then arrives.
func TestFigureQuietFiles(t *testing.T) {
	tier.In(t, tier.Figures)
	tc := newTestCluster(t, strings.Replace(followPipeline, "file: app.log", "glob: 'pods/*/*.log'", 1), "all=in out")
	const files, window = 2000, 30 * time.Second
	write := func(pod, line int) {
		p := podLog{testCluster: tc, number: pod, unwritten: fmt.Sprintf("%d of a log\n", line)}
		p.write(len(p.unwritten))
	}
	for i := range files {
		write(i, i)
	}
	tc.node("all").start()
	tc.awaitLines(files)
	time.Sleep(5 * time.Second)
	before := tc.cpuTimes()["all"]
	time.Sleep(window)
	tier.AtMost(t, "2,000 quiet files, in % of a core", float64((tc.cpuTimes()["all"]-before)*10_000/window)/100, 2)
	tier.AtMost(t, "2,000 quiet files, in MiB", tc.node("all").peakRSS()>>20, 100)
	slowest := func(lines, firstPod int) (most time.Duration) {
		for i := range 20 {
			startedAt := time.Now()
			write(firstPod+i*97, lines+i)
			tc.awaitLines(lines + i + 1)
			most = max(most, time.Since(startedAt))
		}
		return most.Round(time.Millisecond)
	}
	tier.AtMost(t, "a new line in one of them", slowest(files, 0), 300*time.Millisecond)
	tier.AtMost(t, "a new file among them", slowest(files+20, files), time.Second)
}
