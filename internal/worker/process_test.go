package worker

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"testing"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/each"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// runWatched handles one record with the script sh in a new goroutine. $WATCH is the path of the watcher's pipe.
func runWatched(t *testing.T, ctx context.Context, sh string, em *workertest.Emitter) (*workertest.ExitWatcher, chan error) {
	t.Helper()
	w := workertest.NewExitWatcher(t)
	t.Setenv("WATCH", w.Path)
	p, _ := newTestProgram(t, workerconfig.Config{Sh: sh})
	done := make(chan error, 1) // buffered, because a failed test does not read it
	go func() { done <- p.HandleOne(ctx, workertest.Record(""), em) }()
	return w, done
}

func TestCancelEndsTheGroup(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct{ name, sh, wantLine string }{
		{"a program that heeds SIGTERM", `exec 3>$WATCH; trap 'echo term >&3; exit 0' TERM; echo up >&3; while :; do sleep 0.01; done`, "term"},
		{"a program that ignores SIGTERM", `exec 3>$WATCH; trap '' TERM; echo up >&3; sleep 600; sleep 600`, ""},
		{"children too", `exec 3>$WATCH; sleep 600 & (trap '' TERM; sleep 600) & echo up >&3; wait`, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ctx, cancel := context.WithCancelCause(t.Context())
			w, done := runWatched(t, ctx, tc.sh, &workertest.Emitter{})
			if got := w.ReadLine(t); got != "up" {
				t.Fatalf("said %q", got)
			}
			cause := errors.New("the node leaves")
			cancel(cause)
			if err := <-done; !errors.Is(err, cause) {
				t.Errorf("error %v, want %v", err, cause)
			}
			if tc.wantLine != "" {
				if got := w.ReadLine(t); got != tc.wantLine {
					t.Errorf("said %q, want %q", got, tc.wantLine)
				}
			}
			w.AwaitExit(t)
		})
	}
}

func TestDaemons(t *testing.T) {
	tier.Slow(t)
	const held = "sh: exited, but 2s later something it started still held its standard output: send that one's elsewhere"
	for _, tc := range []struct{ name, sh, want, err string }{
		{"holds stdout", `sleep 600 & echo hi`, "", held},
		{"holds stdout of one that fails", `sleep 600 & exit 3`, "", "sh: exit 3"},
		{"holds stderr", `sleep 600 >/dev/null & echo hi`, `"hi"`, ""},
		{"holds neither, and lives on", `sleep 0.3 >/dev/null 2>&1 & echo hi`, `"hi"`, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var em workertest.Emitter
			w, done := runWatched(t, t.Context(), "exec 3>$WATCH; echo up >&3; "+tc.sh, &em)
			w.ReadLine(t)
			if err := <-done; workertest.ErrText(err) != tc.err {
				t.Errorf("error %q, want %q", workertest.ErrText(err), tc.err)
			}
			if got := workertest.Format(&em); got != tc.want {
				t.Errorf("emitted %s, want %s", got, tc.want)
			}
			w.AwaitExit(t)
		})
	}
}

func TestNiceness(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: `while [ $(nice) -lt 5 ]; do :; done; nice`})
	var em workertest.Emitter
	if err := p.HandleOne(ctx, workertest.Record(""), &em); err != nil {
		t.Fatal(err)
	}
}

// When a node is killed, its programs and their descendants die with it.
func TestProgramsDieWithTheNode(t *testing.T) {
	if path := os.Getenv("WEIR_TEST_DIE"); path != "" { // this subprocess plays the node
		p, err := callee.NewProgram(workerconfig.Config{Sh: "exec 3>" + path + "; (" + detachedCommand() + " &); exec sleep 600"})
		if err != nil {
			t.Fatal(err)
		}
		t.Fatal(each.NewRunner(p, workerconfig.Config{}).HandleOne(t.Context(), workertest.Record(""), &workertest.Emitter{}))
	}
	w := workertest.NewExitWatcher(t)
	node := exec.Command(os.Args[0], "-test.run", "^TestProgramsDieWithTheNode$")
	node.Env = append(os.Environ(), "WEIR_TEST_DIE="+w.Path)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	w.ReadLine(t)
	if err := node.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = node.Wait()
	w.AwaitExit(t)
}
