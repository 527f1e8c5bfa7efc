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
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// detachedCommand returns the command of a process that leaves its group and session, writes "up" to descriptor 3, and
// keeps running with that descriptor open.
func detachedCommand() string { return "WEIR_TEST_RUNAWAY=1 '" + os.Args[0] + "' >/dev/null 2>&1" }

// detachingScripts returns programs whose descendants detach from them.
func detachingScripts() map[string]string {
	return map[string]string{
		"another session":     detachedCommand() + " & wait",
		"an orphan":           "(" + detachedCommand() + " &); sleep 600",
		"deaf to SIGTERM":     "(WEIR_TEST_DEAF=1 " + detachedCommand() + " &); sleep 600",
		"without environment": "env -i " + detachedCommand() + " & wait",
	}
}

func TestCancelEndsAllDescendants(t *testing.T) {
	for name, sh := range detachingScripts() {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			w, done := runWatched(t, ctx, "exec 3>$WATCH; "+sh, &workertest.Emitter{})
			w.ReadLine(t)
			cancel()
			<-done
			w.AwaitExit(t)
		})
	}
}

// Every kind of role kills a program's leftover descendants when the program fails, and when it ran for a job.
func TestNothingOutlivesAFailureOrAJob(t *testing.T) {
	job := workertest.Record("")
	job.Header = map[string]string{"weir-job": "one"}
	each := func(r stream.Record) func(workerconfig.Config) {
		return func(cfg workerconfig.Config) {
			p, ctx := newTestProgram(t, cfg)
			_ = p.HandleOne(ctx, r, &workertest.Emitter{})
		}
	}
	for name, tc := range map[string]struct {
		exit int
		run  func(workerconfig.Config)
	}{
		"each":  {3, each(workertest.Record(""))},
		"a job": {0, each(job)},
		"line": {3, func(cfg workerconfig.Config) {
			l, ctx := startLine(t, cfg)
			_ = l.HandleOne(ctx, workertest.Record(""), &workertest.Emitter{})
		}},
		"sink": {0, func(cfg workerconfig.Config) {
			s, _ := NewSink(cfg)
			_ = s.Write(t.Context(), []stream.Record{job}, stream.Seen{})
		}},
		"tap": {3, func(cfg workerconfig.Config) {
			run, _ := Prints(cfg)
			_ = run(t.Context(), os.Stdout, func() bool { return false })
		}},
		"whole": {3, func(cfg workerconfig.Config) { run, _ := Reads(cfg); _ = run(t.Context(), os.Stdin, os.Stdout) }},
	} {
		w, up := workertest.NewExitWatcher(t), workertest.NewExitWatcher(t)
		done := make(chan struct{})
		go func() {
			defer close(done)
			tc.run(workerconfig.Config{Sh: fmt.Sprintf("exec 4>%s; (%s 3>%s &); read -r up <%[3]s; echo $up >&4; exit %d", w.Path, detachedCommand(), up.Path, tc.exit)})
		}()
		if got := w.ReadLine(t); got != "up" {
			t.Errorf("%s: the runaway said %q", name, got)
		}
		<-done
		w.AwaitExit(t)
	}
}

// Cancelling one run does not affect the descendants of other runs, or processes that weir did not start.
func TestOnlyItsOwnDescendantsAreKilled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	w, done := runWatched(t, ctx, "exec 3>$WATCH; echo up >&3; sleep 600", &workertest.Emitter{})
	w.ReadLine(t)
	other := exec.Command("cat")
	in, _ := other.StdinPipe()
	out, _ := other.StdoutPipe()
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer other.Wait()
	defer in.Close()
	request, response := workertest.NewExitWatcher(t), workertest.NewExitWatcher(t)
	p, running := newTestProgram(t, workerconfig.Config{Sh: fmt.Sprintf("(exec 3>%s; echo up >&3; cat %s >&3) >/dev/null 2>&1 &", response.Path, request.Path)})
	if err := p.HandleOne(running, workertest.Record(""), &workertest.Emitter{}); err != nil {
		t.Fatal(err)
	}
	response.ReadLine(t)
	cancel()
	<-done
	_, _ = io.WriteString(in, "here\n")
	if got, err := bufio.NewReader(out).ReadString('\n'); got != "here\n" {
		t.Errorf("another process says %q, %v", got, err)
	}
	go os.WriteFile(request.Path, []byte("here\n"), 0) // returns when the daemon reads
	if got := response.ReadLine(t); got != "here" {
		t.Errorf("the daemon of another run says %q", got)
	}
}

// The deadline is much shorter than the grace period during which a daemon may hold stderr open.
func TestLeftoverDaemonDoesNotTriggerDeadline(t *testing.T) {
	tier.Slow(t)
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "sleep 600 >/dev/null &"})
	cmd := p.NewProcess(ctx, 0)
	cmd.Stderr = io.Discard
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1) // buffered, because a failed test does not read it
	go func() { done <- cmd.Wait(ctx) }()
	for !cmd.HasExited() {
		time.Sleep(time.Millisecond) // there is no event to wait for
	}
	stop := cmd.StartWatchdog(time.Millisecond, func() int64 { return 0 }, func(err error) { t.Errorf("it has exited, and: %v", err) })
	defer stop()
	if err := <-done; !strings.Contains(workertest.ErrText(err), "WaitDelay") {
		t.Errorf("the wait ended with %v", err)
	}
}

// runDetachedHelper is the main function of the process that detachedCommand starts.
func runDetachedHelper() {
	if os.Getenv("WEIR_TEST_DEAF") != "" {
		signal.Ignore(syscall.SIGTERM)
	}
	if _, err := syscall.Setsid(); err == nil {
		_, _ = syscall.Write(3, []byte("up\n"))
		time.Sleep(2 * time.Minute) // longer than any test waits for it to exit
	}
}
