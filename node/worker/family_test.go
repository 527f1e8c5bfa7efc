package worker

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream"
)

// runaway is the command of a process that leaves its group and session, says "up", and stays. It holds descriptor 3.
func runaway() string { return "WEIR_TEST_RUNAWAY=1 '" + os.Args[0] + "' >/dev/null 2>&1" }

// runaways are programs whose descendants get away.
func runaways() map[string]string {
	return map[string]string{
		"another session":     runaway() + " & wait",
		"an orphan":           "(" + runaway() + " &); sleep 600",
		"deaf to SIGTERM":     "(WEIR_TEST_DEAF=1 " + runaway() + " &); sleep 600",
		"without environment": "env -i " + runaway() + " & wait",
	}
}

func TestCancelEndsAllDescendants(t *testing.T) {
	for name, sh := range runaways() {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			w, done := run(t, ctx, "exec 3>$WATCH; "+sh, &fakeEmitter{})
			w.line(t)
			cancel()
			<-done
			w.end(t)
		})
	}
}

// Each kind of role ends what its program has left when the program fails, and when it has worked for a job.
func TestNothingOutlivesAFailureOrAJob(t *testing.T) {
	job := record("")
	job.Header = map[string]string{"weir-job": "one"}
	each := func(r stream.Record) func(Config) {
		return func(cfg Config) { p, ctx := start(t, cfg); _ = p.handle(ctx, r, &fakeEmitter{}) }
	}
	for name, tc := range map[string]struct {
		exit int
		run  func(Config)
	}{
		"each":  {3, each(record(""))},
		"a job": {0, each(job)},
		"line":  {3, func(cfg Config) { l, ctx := startLine(t, cfg); _ = l.one(ctx, record(""), &fakeEmitter{}) }},
		"sink":  {0, func(cfg Config) { s, _ := NewSink(cfg); _ = s.Write(t.Context(), []stream.Record{job}, stream.Seen{}) }},
		"tap":   {3, func(cfg Config) { run, _ := Prints(cfg); _ = run(t.Context(), os.Stdout, func() bool { return false }) }},
		"whole": {3, func(cfg Config) { run, _ := Reads(cfg); _ = run(t.Context(), os.Stdin, os.Stdout) }},
	} {
		w, up := newWatch(t), newWatch(t)
		done := make(chan struct{})
		go func() {
			defer close(done)
			tc.run(Config{Sh: fmt.Sprintf("exec 4>%s; (%s 3>%s &); read -r up <%[3]s; echo $up >&4; exit %d", w.path, runaway(), up.path, tc.exit)})
		}()
		if got := w.line(t); got != "up" {
			t.Errorf("%s: the runaway said %q", name, got)
		}
		<-done
		w.end(t)
	}
}

// The end of one run leaves alone what other runs have left, and processes that weir has not started.
func TestOnlyItsOwnDescendantsAreKilled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	w, done := run(t, ctx, "exec 3>$WATCH; echo up >&3; sleep 600", &fakeEmitter{})
	w.line(t)
	other := exec.Command("cat")
	in, _ := other.StdinPipe()
	out, _ := other.StdoutPipe()
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer other.Wait()
	defer in.Close()
	ask, answer := newWatch(t), newWatch(t)
	p, running := start(t, Config{Sh: fmt.Sprintf("(exec 3>%s; echo up >&3; cat %s >&3) >/dev/null 2>&1 &", answer.path, ask.path)})
	if err := p.handle(running, record(""), &fakeEmitter{}); err != nil {
		t.Fatal(err)
	}
	answer.line(t)
	cancel()
	<-done
	_, _ = io.WriteString(in, "here\n")
	if got, err := bufio.NewReader(out).ReadString('\n'); got != "here\n" {
		t.Errorf("another process says %q, %v", got, err)
	}
	go os.WriteFile(ask.path, []byte("here\n"), 0) // it returns when the daemon reads
	if got := answer.line(t); got != "here" {
		t.Errorf("the daemon of another run says %q", got)
	}
}

// The deadline ends long before the grace in which a daemon may hold stderr.
func TestADaemonIsNoHungProgram(t *testing.T) {
	tier.Slow(t)
	p, ctx := start(t, Config{Sh: "sleep 600 >/dev/null &"})
	cmd := p.command(ctx)
	cmd.Stderr = io.Discard
	if err := p.start(cmd); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1) // the test may have failed and not read it
	go func() { done <- p.wait(ctx, cmd) }()
	for !cmd.exited() {
		time.Sleep(time.Millisecond) // nothing announces it
	}
	stop := cmd.guard(time.Millisecond, func() int64 { return 0 }, func(err error) { t.Errorf("it has exited, and: %v", err) })
	defer stop()
	if err := <-done; !strings.Contains(text(err), "WaitDelay") {
		t.Errorf("the wait ended with %v", err)
	}
}

// beRunaway is the process of runaway.
func beRunaway() {
	if os.Getenv("WEIR_TEST_DEAF") != "" {
		signal.Ignore(syscall.SIGTERM)
	}
	if _, err := syscall.Setsid(); err == nil {
		_, _ = syscall.Write(3, []byte("up\n"))
		time.Sleep(2 * time.Minute) // longer than a test waits for its end
	}
}
