package worker

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

// What a program prints before it reads is logged in every mode, and shifts no response.
func TestGreetingIsLogged(t *testing.T) {
	t.Parallel()
	const echoFrames = `sed -u 's/"attempt":1,//; s/"last":[a-z]*,//; s/}$/,"done":true}/'`
	const echoBatches = `while read n; do while [ $((n -= 1)) -ge 0 ]; do read l; echo "$l"; done; done`
	for _, tc := range []struct {
		name  string
		cfg   workerconfig.Config
		first string
	}{
		{"line", workerconfig.Config{Line: true, Sh: "echo hello; exec cat"}, "a"},
		{"without a newline", workerconfig.Config{Line: true, Sh: "printf hello; exec cat"}, "a"},
		{"before an empty line", workerconfig.Config{Line: true, Sh: "echo hello; exec cat"}, ""},
		{"late in a pipeline", workerconfig.Config{Line: true, Sh: "cat | { sleep 0.03; echo hello; exec cat; }"}, "a"},
		{"frame", workerconfig.Config{Frame: true, Sh: "echo hello; exec " + echoFrames}, "a"},
		{"batch", workerconfig.Config{Line: true, Batch: &workerconfig.Batch{Lines: 2, Wait: time.Hour}, Sh: "echo hello; " + echoBatches}, "a"},
		{"batch of frames", workerconfig.Config{Frame: true, Batch: &workerconfig.Batch{Lines: 2, Wait: time.Hour}, Sh: "echo hello; exec " + echoFrames}, "a"},
	} {
		t.Run(tc.name, func(t *testing.T) { checkGreeting(t, tc.cfg, tc.first) })
	}
}

// Programs wait for their input in many ways.
func TestGreetingOfRealPrograms(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for name, argv := range map[string][]string{
		"larger than a pipe": {"sh", "-c", "echo hello; seq 300000; exec cat"},
		"a thread": {"python3", "-c", "import sys, threading\nprint('hello')\n" +
			"threading.Thread(target=lambda: [print(l, end='') for l in sys.stdin]).start()"},
		"select": {"perl", "-e", `$| = 1; select(undef, undef, undef, 0.2); print "hello\n"; vec($in, 0, 1) = 1;
			while (select($ready = $in, undef, undef, undef) && sysread(STDIN, $text, 99)) { print $text }`},
		"an event loop that needs complete lines": {"node", "-e",
			`setTimeout(() => { console.log("hello"); process.stdin.on("data", d => console.log(String(d).trim())) }, 200)`},
	} {
		t.Run(name, func(t *testing.T) {
			tier.Need(t, argv[0])
			checkGreeting(t, workerconfig.Config{Line: true, Exec: argv}, "first")
		})
	}
}

// checkGreeting sends first and another line to a program that prints "hello" and then echoes its input.
func checkGreeting(t *testing.T, cfg workerconfig.Config, first string) {
	var log bytes.Buffer
	t.Cleanup(func() { // runs after the role has stopped writing
		if !strings.Contains(log.String(), `msg="stdout before the first read" role=r line=hello`) {
			t.Errorf("the log has %.300s", log.String())
		}
	})
	cfg.Procs, cfg.Role, cfg.Log = 1, "r", workertest.NewLineLogger(&log)
	_, handle := startPool(t, cfg)
	if got, want := handle(workertest.Records(first, "b")).Summary(), `"`+first+`""b"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
