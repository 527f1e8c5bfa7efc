package function

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// Requests in the short form get the responses that they get in the usual one, wherever they are in a block.
func TestShortForm(t *testing.T) {
	tier.Slow(t)
	for _, suffix := range []string{"py", "mjs"} {
		for _, c := range conversations {
			if !slices.Contains([]string{"act", "generate", "generate_async", "overlap"}, c.function) || c.exitCode != 0 {
				continue
			}
			t.Run(suffix+" "+c.name, func(t *testing.T) {
				t.Parallel()
				var exchanges []exchange
				for _, e := range c.exchanges {
					if e.fields == "" && !strings.Contains(e.body, "\n") {
						exchanges = append(exchanges, e)
					}
					for n := 0; n < 2 && c.function == "act"; n++ {
						object := fmt.Sprintf(`{"n":%d}`, len(exchanges))
						exchanges = append(exchanges, exchange{body: object, want: "out " + object + " | done"})
					}
				}
				var requests strings.Builder
				for _, e := range exchanges {
					requests.WriteString(" " + e.body + "\n")
				}
				settings := Settings{File: "testdata/tasks." + suffix, Name: c.function, RecordMax: 1024}
				stdout, _, _ := runRunner(t, "", settings, requests.String())
				responses := describeResponses(t, stdout)
				for i, e := range exchanges {
					if got := strings.ReplaceAll(strings.Join(responses[i+1], " | "), "heartbeat | ", ""); !matches(e.want, got) {
						t.Errorf("request %.80q got %.600q, want %q", e.body, got, e.want)
					}
				}
			})
		}
	}
}

func TestGiveBack(t *testing.T) {
	tier.Slow(t)
	const python = `import _thread, os, time
_thread.start_new_thread = None  # gevent replaces it too.
def f(d):
    while d == "slow" and not os.path.exists("release"): time.sleep(0.01)
    return {"d": d}`
	// JavaScript gives back only after the long call.
	const javaScript = `export function f(d) {
  if (d === "slow") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  return { d };
}`
	for file, source := range map[string]string{"slow.py": python, "slow.mjs": javaScript} {
		for form, third := range map[string]string{"a block": " 3", "frames": `{"id":3,"attempt":2,"body":"3"}`} {
			t.Run(file+" "+form, func(t *testing.T) {
				t.Parallel()
				dir := t.TempDir()
				write := func(name, text string) {
					if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				write(file, source)
				d := startDialogue(t, runnerCommand(t, dir, Settings{File: file, Name: "f", RecordMax: 1024, GivesBack: true}))
				fmt.Fprintf(d.input, " \"slow\"\n 2\n%s\n", third)
				d.await(`{"runner":"returned","from":2}`)
				fmt.Fprint(d.input, " 4\n"+`{"id":5,"attempt":1,"pinned":true,"body":"5"}`+"\n 6\n-\n 7\n")
				write("release", "")
				d.finish()

				responses := describeResponses(t, d.stdout)
				for id, want := range map[int]string{1: `*"slow"*`, 2: "", 3: "", 4: "", 5: `*{"d":5}*`, 6: "", 7: `*{"d":7}*`} {
					if got := strings.Join(responses[id], " | "); !matches(want, got) {
						t.Errorf("request %d got %q, want %q", id, got, want)
					}
				}
			})
		}
	}
}
