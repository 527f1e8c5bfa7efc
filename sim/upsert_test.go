package sim

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"weir/internal/connector/sqlite"
	"weir/internal/connector/table"
	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
)

var (
	upsertSeeds     = flag.Uint64("upsert-seeds", tier.Size[uint64](3, 100), "how many seeds TestLastLineOfEachKeyWins runs")
	firstUpsertSeed = flag.Uint64("upsert-seed", 1, "the first of those seeds")
)

// upsertKeys is small enough that a record which hangs is overtaken by others of its key.
const upsertKeys = 13

// upsertScenario returns a pipeline with hanging calls and random faults, in which every node of a role may die.
func upsertScenario(t *testing.T, seed uint64) Scenario {
	random := rand.New(rand.NewPCG(seed, 0))
	text := "disks\nlength 12s\nrate 40\nrole source nodes 2\nrole sink keeps order nodes 1\n" +
		"role work nodes 2 takes 20ms varies 10 hangs 2% deadline 1500ms fails 2% pairs 10% drops 5%\n"
	if seed%2 == 0 {
		text += "graph source -> work, side -> join -> sink\nrole side takes 5ms\nrole join merges any\n"
	}
	faults := []string{
		"crash sink for 500ms", "restart sink", "restart sink source-1", "crash source-2 for 1s", "crash work-1 for 2s", "stall work-2 for 2s",
		"cut sink -> work for 1s", "crash all for 1s",
	}
	for at := 2000 + random.IntN(1000); at < 11_000; at += 2100 + random.IntN(1000) {
		text += fmt.Sprintf("at %dms %s\n", at, faults[random.IntN(len(faults))])
	}
	return mustParse(t, "upsert", text, Shape{})
}

// upsertChecker watches the SQLite table that all incarnations of a sink write. After each write, no row may be from an earlier
// line than one that was written for its key. Partitions share their keys, but have no order among each other.
type upsertChecker struct {
	path string
	// plant, if not nil, changes the records of each write.
	plant func([]stream.Record)

	mu         sync.Mutex
	lastLines  map[upsertScope]uint64
	lateLines  int
	violations []string
}

type upsertScope struct{ key, source, gen uint64 }

func (c *upsertChecker) install(_ *member, cfg *node.Config) {
	columns := []table.Column{{Name: "key", JSON: "key"}, {Name: "line", JSON: "line"}}
	for i := range cfg.Roles {
		// After a crash near the end of the input, only the records that always hang are left. The breaker would take their
		// failures for an outage, and wait for a success that cannot come.
		cfg.Roles[i].Outage.After = math.MaxInt32
		if file, ok := cfg.Roles[i].Sink.(fileSink); ok {
			rows := sqlite.NewSink(c.path, table.Config{Table: "lines", Columns: columns, Upsert: []string{"key"}, Role: "sink", Endless: true})
			cfg.Roles[i].Sink = &checkedUpsertSink{file, rows.(overtakableSink), c}
			cfg.Roles[i].Assembly.IsImplied = true
		}
	}
}

// checkWrite is called when the table has committed records with the given line numbers.
func (c *upsertChecker) checkWrite(records []stream.Record, numbers []uint64) error {
	db, err := sql.Open("sqlite", c.path)
	if err != nil {
		return err
	}
	defer db.Close()
	var rows string
	if err := db.QueryRow(`SELECT string_agg(line, ',') FROM lines`).Scan(&rows); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, number := range numbers {
		scope := upsertScope{check.KeyOf(number, upsertKeys), records[i].ID.Source, records[i].ID.Gen}
		if number < c.lastLines[scope] {
			c.lateLines++
		}
		c.lastLines[scope] = max(c.lastLines[scope], number)
	}
	for row := range strings.SplitSeq(rows, ",") {
		var scope upsertScope
		var number uint64
		if _, err := fmt.Sscanf(row, "%d %d %d", &scope.source, &scope.gen, &number); err != nil {
			return err
		}
		if scope.key = check.KeyOf(number, upsertKeys); number < c.lastLines[scope] {
			c.violations = append(c.violations, fmt.Sprintf("key %d has line %d, want %d", scope.key, number, c.lastLines[scope]))
		}
	}
	return nil
}

type overtakableSink interface {
	stream.Sink
	AllowsOvertaking(context.Context) bool
	WatchAcks(func(stream.ID) bool)
}

// checkedUpsertSink writes each record to the simulator's file, and then to the table. Only the table's dedup set counts.
type checkedUpsertSink struct {
	fileSink
	table   overtakableSink
	checker *upsertChecker
}

func (s *checkedUpsertSink) AllowsOvertaking(ctx context.Context) bool {
	return s.table.AllowsOvertaking(ctx)
}
func (s *checkedUpsertSink) WatchAcks(isAcked func(stream.ID) bool) { s.table.WatchAcks(isAcked) }
func (s *checkedUpsertSink) Close() error                           { return errors.Join(s.fileSink.Close(), s.table.Close()) }

func (s *checkedUpsertSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	if _, err := s.fileSink.Load(ctx, source); err != nil {
		return nil, err
	}
	return s.table.Load(ctx, source)
}

func (s *checkedUpsertSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if err := s.fileSink.Write(ctx, records, seen); err != nil {
		return err
	}
	records, numbers := slices.Clone(records), make([]uint64, len(records))
	for i := range records {
		r := &records[i]
		digits, _, _ := strings.Cut(string(r.Body), " ")
		numbers[i], _ = strconv.ParseUint(digits, 10, 64) // The file sink has verified the body.
		r.Body = fmt.Appendf(nil, `{"key":%d,"line":"%d %d %d"}`, check.KeyOf(numbers[i], upsertKeys), r.ID.Source, r.ID.Gen, numbers[i])
	}
	if s.checker.plant != nil {
		s.checker.plant(records)
	}
	if err := s.table.Write(ctx, records, seen); err != nil {
		return err
	}
	return s.checker.checkWrite(records, numbers)
}

func runUpserts(t *testing.T, seed uint64, plant func([]stream.Record)) *upsertChecker {
	c := &upsertChecker{path: filepath.Join(t.TempDir(), "lines.db"), plant: plant, lastLines: make(map[upsertScope]uint64)}
	r := Run(Config{Scenario: upsertScenario(t, seed), Seed: seed, injectBug: c.install})
	// The file shows the order of arrival (I19). It also repeats a record if its node died before the table had it (I2).
	r.Violations = slices.DeleteFunc(r.Violations, func(v check.Violation) bool { return v.Rule == "I19" || v.Rule == "I2" })
	checkAllAcked(t, r)
	t.Logf("%d of %d records came after a later one of their key", c.lateLines, r.Acked)
	return c
}

func TestLastLineOfEachKeyWins(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	lateLines := 0
	for seed := *firstUpsertSeed; seed < *firstUpsertSeed+*upsertSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			c := runUpserts(t, seed, nil)
			if lateLines += c.lateLines; len(c.violations) > 0 {
				t.Error(c.violations[0])
			}
		})
	}
	if lateLines == 0 {
		t.Error("no record was overtaken, so nothing was checked")
	}
}

func TestUpsertCheckFindsUnflaggedOvertaking(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	c := runUpserts(t, 2, func(records []stream.Record) {
		for i := range records {
			records[i].Overtakes = false
		}
	})
	if len(c.violations) == 0 {
		t.Error("got no violation, want a row that a late line has replaced")
	}
}
