package systemtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/tier"
)

// auctionsPipeline has a window that feeds another window through a filter, a fork that rejoins in a window, and
// session windows.
const auctionsPipeline = `
pipeline: auctions
graph: in -> counts -> busy -> hottest -> out; in -> people, sales; people -> sellers; sales -> sellers; sellers -> out; in -> visits -> out
roles:
  in:      {tap: %s}
  counts:  {aggregate: {by: {item: .item}, window: {size: 10s, step: 2s, time: .t, late: 4s}, into: {n: count}}}
  busy:    {jq: 'select(.n > 1) | {at: .window_start, item, n}'}
  hottest: {aggregate: {window: {size: 2s, time: .at}, into: {item: 'max_by(.n; .item)', n: sum(.n)}}}
  people:  {jq: 'select(.id %% 50 == 0) | {t, user, name: .id}'}
  sales:   {jq: 'select(.id %% 50 != 0) | {t, user, item}'}
  sellers: {aggregate: {by: {user: .user}, window: {size: 10s, time: .t, late: 4s}, into: {names: collect(.name), items: distinct(.item)}}}
  visits:  {aggregate: {by: {user: .user}, window: {gap: 2s, time: .t, late: 4s}, into: {n: count}}}
  out:     {sink: {file: %s}}
`

func (tc *testCluster) appendTo(name string, lines ...string) {
	f, err := os.OpenFile(tc.path(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.WriteString(strings.Join(lines, "\n") + "\n")
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		tc.t.Fatal(err)
	}
}

// sortedRows returns the complete lines of a file in sorted order. The file need not exist yet.
func (tc *testCluster) sortedRows(name string) []string {
	text, _ := os.ReadFile(tc.path(name))
	lines := strings.Split(string(text), "\n")
	return slices.Sorted(slices.Values(lines[:len(lines)-1]))
}

func TestLiveWindowsEqualBounded(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Run("file", func(t *testing.T) {
		checkLiveEqualsBounded(t, "{file: live.jsonl, follow: true}", func(tc *testCluster, lines []string) { tc.appendTo("live.jsonl", lines...) })
	})
	t.Run("kafka", func(t *testing.T) {
		brokers := []string{servertest.KafkaFake(t).Addr}
		topic := kafkatest.NewTopic(t, brokers)
		client := kafkatest.Client(t, brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		tap := fmt.Sprintf("{kafka: {brokers: ['%s'], topic: %s, from: earliest}}", brokers[0], topic)
		checkLiveEqualsBounded(t, tap, func(_ *testCluster, lines []string) {
			for partition := range servertest.KafkaPartitions { // Produce one partition at a time, so that each is far ahead of the next.
				var records []*kgo.Record
				for i := partition; i < len(lines); i += servertest.KafkaPartitions {
					records = append(records, &kgo.Record{Topic: topic, Partition: int32(partition), Value: []byte(lines[i])})
				}
				if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
		})
	})
}

// checkLiveEqualsBounded checks that windows over an unbounded tap give the same rows as over a finished file, although
// the node is killed halfway through the input.
func checkLiveEqualsBounded(t *testing.T, tap string, add func(tc *testCluster, lines []string)) {
	tc := newTestCluster(t, fmt.Sprintf(auctionsPipeline, tap, "out.txt"), "all=in counts busy hottest people sales sellers visits out")
	var lines []string
	for i := range 4000 {
		lines = append(lines, fmt.Sprintf(`{"id":%d,"t":%d,"user":%d,"item":%d}`, i, 100+i/20-i%3, i*i%61, i*i*i%17))
	}
	tc.appendTo("all.jsonl", lines...)
	tc.writeFile("bounded.yaml", fmt.Sprintf(auctionsPipeline, "{file: all.jsonl}", "want.txt"))
	if out, err := exec.Command("weir", "run", tc.path("bounded.yaml")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	want := tc.sortedRows("want.txt")

	node := tc.node("all")
	node.start()
	add(tc, lines[:2000])
	tc.waitFor("the first rows", func() bool { return len(tc.sortedRows("out.txt")) > 0 })
	tc.kill(node)
	node.start()
	add(tc, append(lines[2000:], slices.Repeat([]string{`{"id":1,"t":3600}`}, servertest.KafkaPartitions)...))
	tc.waitFor("all rows", func() bool { return len(tc.sortedRows("out.txt")) >= len(want) })
	if got := tc.sortedRows("out.txt"); !slices.Equal(got, want) {
		t.Errorf("the %d rows differ from the %d of an input that ends", len(got), len(want))
	}
}

func TestFigureRowDelay(t *testing.T) {
	tier.In(t, tier.Figures)
	tc := newTestCluster(t, `
pipeline: delay
graph: in -> count -> out
roles:
  in:    {tap: {file: live.jsonl, follow: true}}
  count: {aggregate: {by: {k: .k}, window: {size: 1m, time: .t}, into: {n: count}}}
  out:   {sink: {file: out.txt}}
`, "all=in count out")
	tc.node("all").start()
	const groups = 1000
	var longest time.Duration
	for minute := range 31 {
		var lines []string
		for k := range groups {
			lines = append(lines, fmt.Sprintf(`{"t":%d,"k":%d}`, minute*60, k))
		}
		startedAt := time.Now()
		tc.appendTo("live.jsonl", lines...)
		tc.waitFor("the rows of the minute before", func() bool { return len(tc.sortedRows("out.txt")) == minute*groups })
		if minute > 1 { // Skip the node's startup.
			longest = max(longest, time.Since(startedAt))
		}
	}
	tier.AtMost(t, "from the line that closes a window to its last row", longest, 500*time.Millisecond)
}
