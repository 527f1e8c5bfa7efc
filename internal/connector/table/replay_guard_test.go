package table_test

import (
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"weir/internal/record/brokermsg"
	"weir/internal/record/replayorder"
	"weir/node/sink"
	"weir/stream"
)

type fakeDeadLetters struct {
	exist   bool
	skipped int
}

func (d *fakeDeadLetters) MayExist() bool                 { return d.exist }
func (d *fakeDeadLetters) AddSkipped(_ uint64, lines int) { d.skipped += lines }

// replayScenario writes names for the key 1 to an upsert table.
type replayScenario struct {
	fakeDeadLetters
	t       *testing.T
	open    func() stream.Sink
	sink    stream.Sink
	replays uint64
}

func (s *replayScenario) send(id stream.ID, header map[string]string, names ...string) error {
	var lines []string
	for _, name := range names {
		id := 1
		if name == "bad" { // Postgres gets only the last line of a key.
			id = 2
		}
		lines = append(lines, fmt.Sprintf(`{"id":%d,"name":%q}`, id, name))
	}
	record := stream.Record{ID: id, Out: stream.Out{Body: []byte(strings.Join(lines, "\n")), Header: header}}
	ctx := replayorder.WithDeadLetters(s.t.Context(), &s.fakeDeadLetters)
	return s.sink.Write(ctx, []stream.Record{record}, stream.Seen{Source: id.Source, Bytes: []byte("x")})
}

func (s *replayScenario) write(source, seq uint64, name string) {
	if err := s.send(stream.ID{Source: source, Seq: seq}, nil, name); err != nil {
		s.t.Fatal(err)
	}
}

// replay sends lines that have failed at the given position.
func (s *replayScenario) replay(position, overwrite string, names ...string) error {
	s.exist = true
	s.replays++
	header := map[string]string{brokermsg.HeaderDeadLetterID: "1", replayorder.HeaderPosition: position, replayorder.HeaderOverwrite: overwrite}
	return s.send(stream.ID{Source: 99, Seq: s.replays}, header, names...)
}

func (s *replayScenario) restart() {
	s.sink.Close()
	s.sink = s.open()
}

// replayRejectedLine writes a block whose line "bad" the table rejects, and replays that line with another name.
func (s *replayScenario) replayRejectedLine(names ...string) error {
	failed, _ := errors.AsType[stream.FailedLines](s.send(stream.ID{Source: 1, Seq: 5}, nil, names...))
	if len(failed) != 1 {
		s.t.Fatalf("the rejected lines are %v, want one", failed)
	}
	return s.replay(failed[0].Header[replayorder.HeaderPosition], "", "replayed")
}

func testReplayOrder(t *testing.T, db *sql.DB, open func(sink.TableConfig) stream.Sink) {
	at := func(seq uint64) string { return replayorder.Position{Source: 1, Seq: seq}.String() }
	const unknown = "row, and a dead letter"
	for i, tt := range []struct {
		name, want string
		before     func(*replayScenario)
		replay     func(*replayScenario) error // by default, line 5 of source 1
	}{
		{name: "no row", want: "replayed", before: func(*replayScenario) {}},
		{name: "earlier line", want: "replayed", before: func(s *replayScenario) { s.write(1, 4, "row"); s.restart() }},
		{name: "later line", want: "row, skipped", before: func(s *replayScenario) { s.exist = true; s.write(1, 6, "row"); s.restart() }},
		{name: "late notice", want: "row, skipped", before: func(s *replayScenario) { s.write(1, 4, "old"); s.write(1, 6, "row") }},
		{name: "notice before close", want: "row, skipped", before: func(s *replayScenario) { s.write(1, 6, "row"); s.exist = true; s.restart() }},
		{name: "no notice", want: unknown, before: func(s *replayScenario) { s.write(1, 6, "row"); s.restart() }},
		{name: "outdated entry", want: unknown, before: func(s *replayScenario) {
			s.exist = true
			s.write(1, 4, "old")
			s.exist = false
			s.write(1, 6, "row")
			s.restart()
		}},
		{name: "other input", want: unknown, before: func(s *replayScenario) { s.exist = true; s.write(2, 0, "row") }},
		{name: "same block", want: unknown, before: func(s *replayScenario) { s.exist = true; s.write(1, 5, "row") }},
		{name: "release without watermarks", want: unknown, before: func(s *replayScenario) {
			s.write(1, 6, "row")
			s.restart()
			execSQL(t, db, `DELETE FROM weir_seen WHERE source LIKE 'watermark%'`)
		}},
		{"overwrite", "replayed", func(s *replayScenario) { s.exist = true; s.write(2, 0, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "true", "replayed") }},
		{"overwrite of a later line", "row, skipped", func(s *replayScenario) { s.write(1, 6, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "true", "replayed") }},
		{name: "later dead letter first", want: "row, skipped", before: func(s *replayScenario) { _ = s.replay(at(6), "", "row") }},
		{"block as a dead letter", "replayed", func(s *replayScenario) { s.write(1, 4, "row") },
			func(s *replayScenario) error { return s.replay(at(5), "", "first", "replayed") }},
		{"rejected first line", "row, skipped", func(*replayScenario) {}, func(s *replayScenario) error { return s.replayRejectedLine("bad", "row") }},
		{"rejected last line", "replayed", func(*replayScenario) {}, func(s *replayScenario) error { return s.replayRejectedLine("row", "bad") }},
		{name: "totals", want: "replayed", before: func(s *replayScenario) { s.exist = true; s.write(1, 6, "row") }},
	} {
		cfg := upsertConfig(fmt.Sprint("replays", i), "id")
		cfg.Role, cfg.HasTotals = cfg.Table, tt.name == "totals"
		execSQL(t, db, `CREATE TABLE `+cfg.Table+` (id integer UNIQUE, name text CHECK (name <> 'bad'))`)
		s := &replayScenario{t: t, open: func() stream.Sink { return open(cfg) }, sink: open(cfg)}
		tt.before(s)
		if tt.replay == nil {
			tt.replay = func(s *replayScenario) error { return s.replay(at(5), "", "replayed") }
		}
		replayErr := tt.replay(s)
		s.sink.Close()
		var got string
		if err := db.QueryRow(`SELECT name FROM ` + cfg.Table).Scan(&got); err != nil {
			t.Fatalf("%s: %v, after %v", tt.name, err, replayErr)
		}
		if s.skipped > 0 {
			got += ", skipped"
		}
		if stream.IsPoison(replayErr) && strings.Contains(replayErr.Error(), "--overwrite-rows") {
			got += ", and a dead letter"
		} else if replayErr != nil {
			got += ", " + replayErr.Error()
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
