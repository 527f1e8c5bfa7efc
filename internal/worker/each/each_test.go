package each

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

func newTestProgram(t *testing.T, cfg workerconfig.Config) (*Runner, context.Context) {
	t.Helper()
	role, ctx := workertest.NewRole(t, cfg)
	return NewRunner(role, cfg), ctx
}

func TestHandle(t *testing.T) {
	big := strings.Repeat("0123456789abcde\n", 40_000) + "end" // 640 KB: more than a pipe holds at first, and less than after it has grown
	for _, tc := range []struct {
		name string
		cfg  workerconfig.Config
		in   string
		want string // the emitted bodies, quoted
		err  string // the error's text
	}{
		{"cat", workerconfig.Config{Exec: []string{"cat"}}, "a\nb", `"a\nb"`, ""},
		{"empty line", workerconfig.Config{Exec: []string{"cat"}}, "", `""`, ""},
		{"block of empty lines", workerconfig.Config{Exec: []string{"cat"}}, "\n\n", `"\n\n"`, ""},
		{"large", workerconfig.Config{Exec: []string{"cat"}}, big, fmt.Sprintf("%q", big), ""},
		{"pipe of filters", workerconfig.Config{Sh: "grep 7 | sed s/7/x/"}, "7\n8\n17", `"x\n1x"`, ""},
		{"arguments as they are", workerconfig.Config{Exec: []string{"printf", "%s", "a b 'c' $HOME"}}, "", `"a b 'c' $HOME"`, ""},
		{"nothing printed", workerconfig.Config{Exec: []string{"true"}}, "a", "", ""},
		{"only one newline stripped", workerconfig.Config{Sh: `printf 'a\n\n'`}, "", `"a\n"`, ""},
		{"no final newline", workerconfig.Config{Sh: "printf a"}, "", `"a"`, ""},
		{"NULs", workerconfig.Config{Sh: `printf 'a\000b\n\000'`}, "", `"a\x00b\n\x00"`, ""},
		{"NULs in", workerconfig.Config{Exec: []string{"cat"}}, "a\x00\x00b", `"a\x00\x00b"`, ""},
		{"reads a part", workerconfig.Config{Exec: []string{"head", "-1"}}, "first\n" + big + big + big, `"first"`, ""},
		{"closes stdin", workerconfig.Config{Sh: "exec <&-; echo done"}, big + big, `"done"`, ""},
		{"never reads", workerconfig.Config{Exec: []string{"echo", "hi"}}, big + big, `"hi"`, ""},
		{"no match", workerconfig.Config{Exec: []string{"grep", "z"}}, "a", "", "grep: exit 1"},
		{"no match, and ok", workerconfig.Config{Exec: []string{"grep", "z"}, OK: []int{1}}, "a", "", ""},
		{"ok with output", workerconfig.Config{Sh: "echo some; exit 3", OK: []int{1, 3}}, "a", `"some"`, ""},
		{"fails after output", workerconfig.Config{Sh: "echo some; exit 4"}, "a", "", "sh: exit 4"},
		{"stderr in the error", workerconfig.Config{Sh: "echo 'grep: Unmatched [' >&2; exit 2"}, "a", "", "sh: exit 2: grep: Unmatched ["},
		{"stderr is no answer", workerconfig.Config{Sh: "echo warning >&2; echo answer"}, "a", `"answer"`, ""},
		{"killed", workerconfig.Config{Sh: "echo oh >&2; kill -SEGV $$"}, "a", "", "sh: killed by SIGSEGV: oh"},
		{"at the limit", workerconfig.Config{Sh: "printf 12345678; echo", RecordMax: 8}, "", `"12345678"`, ""},
		{"above the limit", workerconfig.Config{Sh: "printf 123456789", RecordMax: 8}, "", "", "sh: printed more than 8 bytes for one record and was killed: raise record-max"},
		{"above by a line", workerconfig.Config{Sh: "printf 123456789; echo", RecordMax: 8}, "", "", "sh: printed more than 8 bytes for one record and was killed: raise record-max"},
		{"endless", workerconfig.Config{Exec: []string{"yes"}}, "", "", "yes: printed more than 1048576 bytes for one record and was killed: raise record-max"},
		{"endless without newline", workerconfig.Config{Exec: []string{"cat", "/dev/zero"}}, "", "", "cat: printed more than 1048576 bytes for one record and was killed: raise record-max"},
		{"endless behind a shell that ignores signals", workerconfig.Config{Sh: "trap '' TERM PIPE; yes; sleep 600"}, "", "", "sh: printed more than 1048576 bytes for one record and was killed: raise record-max"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p, ctx := newTestProgram(t, tc.cfg)
			var em workertest.Emitter
			err := p.handle(ctx, workertest.Record(tc.in), &em)
			if workertest.ErrText(err) != tc.err {
				t.Errorf("error %q, want %q", workertest.ErrText(err), tc.err)
			}
			if got := workertest.Format(&em); got != tc.want {
				t.Errorf("emitted %.100s, want %.100s", got, tc.want)
			}
		})
	}
}

// A handler is reused for many records, and nothing of one record may leak into the next.
func TestHandlerReuseLeaksNoState(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "cat; echo >&2 heard; read x || test -z \"$FAIL\""})
	for i := range 20 {
		in := strings.Repeat("x", (i*7919)%100_000)
		var em workertest.Emitter
		if err := p.handle(ctx, workertest.Record(in), &em); err != nil {
			t.Fatal(err)
		}
		if got := workertest.Format(&em); got != fmt.Sprintf("%q", in) {
			t.Fatalf("record %d: got %d bytes, want %d", i, len(got), len(in))
		}
	}
}

// A line filter gives the same output for blocks as for the entire text, wherever the text is split.
func TestBlocksGiveSameOutputAsShellPipe(t *testing.T) {
	const sh = "grep 7 | sed s/7/x/"
	whole, err := exec.Command("sh", "-c", "seq 1 1000 | "+sh).Output()
	if err != nil {
		t.Fatal(err)
	}
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: sh, OK: []int{1}})
	for _, size := range []int{70, 333, 1000} {
		var em workertest.Emitter
		for lines := range slices.Chunk(workertest.Seq(1000), size) {
			if err := p.handle(ctx, workertest.Record(strings.Join(lines, "\n")), &em); err != nil {
				t.Fatal(err)
			}
		}
		var got strings.Builder
		for _, o := range em.Outs {
			fmt.Fprintf(&got, "%s\n", o.Body)
		}
		if got.String() != string(whole) {
			t.Errorf("blocks of %d lines: got %d bytes, the pipe gives %d", size, got.Len(), len(whole))
		}
	}
}

func TestKeyAndHeaderArePreserved(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Exec: []string{"cat"}})
	r := workertest.Record("a")
	r.Key, r.Header = []byte("k"), map[string]string{"path": "f"}
	var em workertest.Emitter
	if err := p.handle(ctx, r, &em); err != nil {
		t.Fatal(err)
	}
	if o := em.Outs[0]; string(o.Key) != "k" || o.Header["path"] != "f" {
		t.Errorf("emitted %+v", o)
	}
}

func TestConfigErrors(t *testing.T) {
	dir := t.TempDir()
	file := func(name, content string, mode os.FileMode) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), mode); err != nil {
			t.Fatal(err)
		}
	}
	file("plain.sh", "#!/bin/sh\n", 0o644)
	file("nobang", "echo hi\n", 0o755)
	file("badbang", "#!/no/such/interpreter\n", 0o755)
	for _, tc := range []struct {
		name string
		cfg  workerconfig.Config
		err  string // DIR stands for dir, and … for the shell's own message
	}{
		{"nothing", workerconfig.Config{}, "worker: fields Exec and Sh: one of them must name a program"},
		{"both", workerconfig.Config{Exec: []string{"a"}, Sh: "b"}, "worker: fields Exec and Sh: only one of them may be set"},
		{"no name", workerconfig.Config{Exec: []string{""}}, "worker: field Exec: the program's name is empty"},
		{"negative procs", workerconfig.Config{Sh: "a", Procs: -1}, "worker: field Procs: -1 is negative"},
		{"line with codes", workerconfig.Config{Sh: "a", Line: true, OK: []int{1}}, "worker: field OK: a long-running program does not ack by exit code"},
		{"negative deadline", workerconfig.Config{Sh: "a", Line: true, Deadline: -1}, "worker: field Deadline: -1ns is negative"},
		{"bad code", workerconfig.Config{Sh: "a", OK: []int{256}}, "worker: OK: 256 is not an exit code: 0 to 255"},
		{"not on PATH", workerconfig.Config{Exec: []string{"no-such-program"}}, "run no-such-program: no program of that name on PATH"},
		{"file without ./", workerconfig.Config{Exec: []string{"nobang"}}, "run nobang: no program of that name on PATH: to run the file of that name, write ./nobang"},
		{"script without ./", workerconfig.Config{Exec: []string{"plain.sh"}}, "run plain.sh: no program of that name on PATH: …write ./plain.sh and chmod +x it…"},
		{"command line as a name", workerconfig.Config{Exec: []string{"grep a"}}, "run grep a: no program of that name on PATH: …exec: [PROGRAM, ARG]…"},
		{"no file", workerconfig.Config{Exec: []string{"./no.sh"}}, "run no.sh: there is no file DIR/no.sh"},
		{"directory", workerconfig.Config{Exec: []string{"../" + filepath.Base(dir)}}, "run " + filepath.Base(dir) + ": DIR is a directory"},
		{"not executable", workerconfig.Config{Exec: []string{"./plain.sh"}}, "run plain.sh: DIR/plain.sh is not executable: chmod +x it"},
		{"no interpreter line", workerconfig.Config{Exec: []string{"./nobang"}}, "run nobang: DIR/nobang cannot be executed on this machine: check its #! line"},
		{"bad interpreter line", workerconfig.Config{Exec: []string{"./badbang"}}, "run badbang: fork/exec DIR/badbang: no such file or directory: the program, the interpreter in its #! line or its directory is gone"},
		{"shell finds nothing", workerconfig.Config{Sh: "no-such-program"}, "sh: exit 127, program not found: …no-such-program…"},
		{"shell may not run it", workerconfig.Config{Sh: "./plain.sh"}, "sh: exit 126, program not executable: …./plain.sh…"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.cfg.Dir = dir
			p, err := callee.NewProgram(tc.cfg)
			if err == nil {
				err = NewRunner(p, tc.cfg).handle(t.Context(), workertest.Record(""), &workertest.Emitter{})
			}
			want := strings.ReplaceAll(tc.err, "DIR", dir)
			for _, part := range strings.Split(want, "…") {
				if !strings.Contains(workertest.ErrText(err), part) {
					t.Errorf("error %q, want %q", workertest.ErrText(err), want)
				}
			}
			var ce *stream.ConfigError
			if !strings.HasPrefix(want, "worker:") && !errors.As(err, &ce) {
				t.Errorf("%q is no ConfigError", workertest.ErrText(err))
			}
		})
	}
}

// Exit code 127 acks like any other code if the user lists it as OK.
func TestExit127OK(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "exit 127", OK: []int{127}})
	if err := p.handle(ctx, workertest.Record(""), &workertest.Emitter{}); err != nil {
		t.Error(err)
	}
}

func TestEnvironment(t *testing.T) {
	t.Setenv("WEIR_SECRET", "deep")
	t.Setenv("WEIR_TOKEN", "mine")
	t.Setenv("WEIR_ROLE", "of another")
	t.Setenv("MINE", "kept")
	p, ctx := newTestProgram(t, workerconfig.Config{
		Sh:       `echo $WEIR_PIPELINE $WEIR_ROLE $WEIR_NODE $WEIR_ATTEMPT $PYTHONUNBUFFERED $MINE ${WEIR_SECRET-none}$WEIR_TOKEN`,
		Pipeline: "enrich", Role: "facebook", Node: "n3",
	})
	r := workertest.Record("")
	r.Attempt = 2
	var em workertest.Emitter
	if err := p.handle(ctx, r, &em); err != nil {
		t.Fatal(err)
	}
	if got, want := workertest.Format(&em), `"enrich facebook n3 2 1 kept none"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A program receives the bytes of a file without an added newline, and its output is kept byte for byte.
func TestFileIsPassedByteForByte(t *testing.T) {
	for _, tc := range []struct{ sh, in, want, err string }{
		{"cat", "\xff\x00\n\n", "\xff\x00\n\n", ""},
		{"cat", "no newline", "no newline", ""},
		{"cat", "", "", ""},
		{`cat; echo "$WEIR_HEADER_NAME"`, "a\n", "a\na b.png\n", ""},
		{"cat; exit 65", "a\nb\nc", "", "sh: exit 65"}, // a file is not bisected
	} {
		p, ctx := newTestProgram(t, workerconfig.Config{Sh: tc.sh})
		em := workertest.Emitter{HasErrEdge: true}
		err := p.handle(ctx, workertest.FileRecord("a b.png", tc.in), &em)
		if workertest.ErrText(err) != tc.err {
			t.Errorf("%s: error %q, want %q", tc.sh, workertest.ErrText(err), tc.err)
		}
		if err == nil && (len(em.Outs) != 1 || string(em.Outs[0].Body) != tc.want || !em.Outs[0].IsFile()) {
			t.Errorf("%s of %q: %q, want the file %q", tc.sh, tc.in, em.Outs, tc.want)
		}
	}

	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "cat; echo said >&2"})
	em := workertest.Emitter{HasErrEdge: true}
	if err := p.handle(ctx, workertest.FileRecord("a", "body"), &em); err != nil {
		t.Fatal(err)
	}
	if said := em.Outs[len(em.Outs)-1]; said.Port != stream.PortErr || said.IsFile() || said.Header["name"] != "a" {
		t.Errorf("port err gets %v, want a line of text with the name of the file", said)
	}
}

func TestHeaderEnv(t *testing.T) {
	got := appendHeaderEnv([]string{"A=1"}, map[string]string{"name": "a b", "Ünit-1.x": "2", "zero": "\x00"})
	if want := "A=1|WEIR_HEADER_NAME=a b|WEIR_HEADER__NIT_1_X=2"; strings.Join(got, "|") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestDir(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f.sh"), []byte("#!/bin/sh\ncat f.sh $1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "words"), []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, cfg := range []workerconfig.Config{
		{Exec: []string{"./f.sh", "words"}, Dir: dir},
		{Sh: "./f.sh words", Dir: dir},
	} {
		p, ctx := newTestProgram(t, cfg)
		var em workertest.Emitter
		if err := p.handle(ctx, workertest.Record(""), &em); err != nil {
			t.Fatal(err)
		}
		if got, want := workertest.Format(&em), `"#!/bin/sh\ncat f.sh $1\nx"`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestProcs(t *testing.T) {
	dir := t.TempDir()
	const procs = 2
	const sh = `mkdir $$; until [ -e .met ] || [ $(ls | wc -l) -ge 2 ]; do sleep 0.01; done; ls | wc -l; touch .met; sleep 0.05; rmdir $$`
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: sh, Dir: dir, Procs: procs})
	var em workertest.Emitter
	var wg sync.WaitGroup
	for range 4 * procs {
		wg.Go(func() {
			if err := p.handle(ctx, workertest.Record(""), &em); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	most := ""
	for _, o := range em.Outs {
		most = max(most, string(bytes.TrimSpace(o.Body)))
	}
	if most != "2" {
		t.Errorf("%s processes at once, want 2", most)
	}
}

func TestCancelBeforeASlotIsFree(t *testing.T) {
	p, _ := newTestProgram(t, workerconfig.Config{Exec: []string{"cat"}, Procs: 1})
	p.processSlots <- struct{}{}
	ctx, cancel := context.WithCancelCause(t.Context())
	why := errors.New("why")
	cancel(why)
	if err := p.handle(ctx, workertest.Record(""), &workertest.Emitter{}); !errors.Is(err, why) {
		t.Errorf("error %v, want %v", err, why)
	}
}

func TestBusyProgramOutlastsOnlyTheDefaultDeadline(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, configured := range []time.Duration{0, time.Hour} {
		// The child computes until it has used two seconds of CPU time.
		p, ctx := newTestProgram(t, workerconfig.Config{Sh: "(ulimit -c 0; ulimit -t 2; while :; do :; done); true", Deadline: configured})
		p.Deadline = time.Second
		err := p.handle(ctx, workertest.FileRecord("a", ""), &workertest.Emitter{})
		if configured == 0 && err != nil || configured != 0 && !strings.Contains(workertest.ErrText(err), "deadline") {
			t.Errorf("deadline: %v: got %v", configured, err)
		}
	}
}
