package batch

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/longrun"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// These programs respond to a line with the line and the size of its batch. The line "bad" fails the entire batch.
const (
	lineBatchScript = `while read -r n; do
		set --; while [ $# -lt $n ]; do read -r l; set -- "$@" "$l"; [ "$l" != bad ] || exit 65; done
		for l; do case $l in mute) ;; '{'*) echo "{\"n\":$n}";; pid) echo $$;; *) echo "$l/$n";; esac; done
	done`
	frameBatchScript = `while read -r f; do
		set -- "$@" "$f"
		case $f in *'"bad"'*) exit 65;; *'"last":false'*) continue;; esac
		for f; do
			l=${f#*'"body":"'}; l=${l%%'"'*}
			case $l in wrong) echo "${f%%,*},\"error\":\"no\"}";; *) echo "${f%%,*},\"body\":\"$l/$#\",\"done\":true}";; esac
		done
		set --
	done`
)

func serveBatchRequest(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if strings.Contains(string(body), "bad") {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	for line := range strings.Lines(strings.ReplaceAll(string(body), "mute\n", "")) {
		fmt.Fprintf(w, "%s/%d\n", line[:len(line)-1], strings.Count(string(body), "\n"))
	}
}

// startBatcher runs a Handler for the target "line", "frame" or "http" until the test ends.
func startBatcher(t *testing.T, target string, cfg workerconfig.Config) *Handler {
	t.Helper()
	cfg.Sh, cfg.Line = lineBatchScript, true
	if target == "frame" {
		cfg.Sh = frameBatchScript
		cfg.Line, cfg.Frame = false, true
	}
	role, _ := workertest.NewRole(t, cfg)
	var h *Handler
	switch docs := docmerge.NewSplitter(cfg.Document, "", false); target {
	case "line":
		h = ForProgram(longrun.NewLineHandler(role, cfg).Handler, cfg, docs)
	case "frame":
		h = ForProgram(longrun.NewFrameHandler(role, cfg).Handler, cfg, docs)
	default:
		url := workertest.StartServer(t, serveBatchRequest)
		service, err := endpoint.NewHandler(workerconfig.HTTPConfig{URL: url, Dead: []int{http.StatusBadRequest}, Batch: cfg.Batch})
		if err != nil {
			t.Fatal(err)
		}
		h = ForEndpoint(service, nil, false)
	}
	runBatcher(t, h)
	return h
}

// handleConcurrently handles the records concurrently, and returns a summary of each result.
func handleConcurrently(t *testing.T, h *Handler, records []stream.Record) []string {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got := make([]string, len(records))
	var group sync.WaitGroup
	for i, r := range records {
		group.Go(func() {
			em := new(workertest.Emitter)
			err := h.HandleOne(ctx, r, em)
			if got[i] = workertest.Format(em); stream.IsPoison(err) {
				got[i] += "poison"
			} else if err != nil {
				got[i] += "failed"
			}
		})
	}
	group.Wait()
	return got
}

func TestBatchResultsForEachTarget(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		name, targets string
		size          workerconfig.Batch
		records, want string
	}{
		{"records share one", "line frame http", workerconfig.Batch{Lines: 3, Wait: time.Hour}, "a||c", `"a/3"|"/3"|"c/3"`},
		{"a short one", "line frame http", workerconfig.Batch{Lines: 3, Wait: time.Millisecond}, "a", `"a/1"`},
		{"blocks", "line http", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "a\nb\nc|d", `"a/2\nb/2\nc/2"|"d/2"`},
		{"blocks", "frame", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "a\nb\nc|d", `"a/2""b/2""c/2"|"d/2"`},
		{"a bad record", "line frame http", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "bad|b", `poison|"b/1"`},
		{"a bad line", "line http", workerconfig.Batch{Lines: 4, Wait: time.Hour}, "a\nb\nc\nd\ne\nbad\ng\nh", `"a/4\nb/4\nc/4\nd/4\ne/1\ng/2\nh/2"dead6:"bad"`},
		{"a missing answer", "line", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "a\nmute", `failed`},
		{"a missing answer", "http", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "mute|b", `|"b/1"`},
		{"an error repeats nothing", "frame", workerconfig.Batch{Lines: 2, Wait: time.Hour}, "wrong|b", `failed|"b/2"`},
	} {
		for target := range strings.FieldsSeq(c.targets) {
			t.Run(c.name+"/"+target, func(t *testing.T) {
				t.Parallel()
				h := startBatcher(t, target, workerconfig.Config{Batch: &c.size, Procs: 1})
				if got := strings.Join(handleConcurrently(t, h, workertest.Records(strings.Split(c.records, "|")...)), "|"); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		}
	}
}

// Plain bisection would crash eight processes before the first response, which stops a role.
func TestBatchBeginsWithBadLine(t *testing.T) {
	h := startBatcher(t, "line", workerconfig.Config{Batch: &workerconfig.Batch{Lines: 128, Wait: time.Hour}, Procs: 1})
	got := handleConcurrently(t, h, workertest.Records("bad\n"+workertest.NumberLines(127)))[0]
	if strings.Count(got, "/") != 127 || !strings.HasSuffix(got, `dead1:"bad"`) {
		t.Error(got)
	}
}

func TestBatchOfDocuments(t *testing.T) {
	h := startBatcher(t, "line", workerconfig.Config{Batch: &workerconfig.Batch{Lines: 3, Wait: time.Hour}, Document: &workerconfig.Document{Merge: true}})
	got := fmt.Sprint(handleConcurrently(t, h, workertest.Records("{\"a\":1}\n{\"a\":2}", "{\n}")))
	if want := fmt.Sprintf("[%q%q %q]", `{"a":1,"n":3}`, `{"a":2,"n":3}`, `{"n":3}`); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestBatchKeepsKeysWithTheirProcess(t *testing.T) {
	h := startBatcher(t, "line", workerconfig.Config{Batch: &workerconfig.Batch{Lines: 2, Wait: time.Hour}, Procs: 2})
	records := workertest.Records(strings.Fields(strings.Repeat("pid ", 16))...)
	for i := range records {
		records[i].KeySlot = 1 + i%2
	}
	got := handleConcurrently(t, h, records)
	for i := range got {
		if got[i] != got[i%2] || got[0] == got[1] {
			t.Fatal(got)
		}
	}
}

// The first batch has a wrong count. In the second, "mute" and "twice" would cancel out, and "b" would get a response
// to "twice".
func TestBatchStopsTrustingCounts(t *testing.T) {
	url := workertest.StartServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = io.WriteString(w, strings.NewReplacer("mute\n", "", "twice\n", "twice\ntwice\n").Replace(string(body)))
	})
	const script = `while read -r n; do out=
		while [ $((n -= 1)) -ge 0 ]; do read -r l; case $l in mute) ;; twice) out="$out $l $l";; *) out="$out $l";; esac; done
		printf '%s\n' ${out:?}
	done`
	size := &workerconfig.Batch{Lines: 3, Wait: time.Hour}
	cfg := workerconfig.Config{Sh: script, Line: true, Procs: 1, Batch: size}
	role, _ := workertest.NewRole(t, cfg)
	service, err := endpoint.NewHandler(workerconfig.HTTPConfig{URL: url, Batch: size})
	if err != nil {
		t.Fatal(err)
	}
	for name, h := range map[string]*Handler{
		"line": ForProgram(longrun.NewLineHandler(role, cfg).Handler, cfg, nil),
		"http": ForEndpoint(service, nil, false),
	} {
		runBatcher(t, h)
		for _, bodies := range [][]string{{"a", "b", "c"}, {"a", "b", "twice"}, {"mute", "b", "twice"}} {
			results := workertest.NewResults(len(bodies))
			if err := h.HandleLines(t.Context(), workertest.Records(bodies...), results); err != nil {
				t.Fatal(err)
			}
			if got := workertest.Format(&results.Emitters[1]); got != `"b"` {
				t.Errorf("%s: in %q, b got %s", name, bodies, got)
			}
		}
	}
}
