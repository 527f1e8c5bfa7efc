package table_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/internal/record/replayorder"
	"weir/internal/servertest"
	"weir/stream"
)

// BenchmarkTables writes three fields of JSON lines to each kind of table. Each Write has eight blocks of 3,000 lines.
func BenchmarkTables(b *testing.B) {
	const blocks, lines = 8, 3000
	columns := []table.Column{{Name: "url", JSON: "url"}, {Name: "status", JSON: "status"}, {Name: "country", JSON: "user.country"}}
	for name, open := range map[string]func(*testing.B) (stream.Sink, error){
		"postgres": func(b *testing.B) (stream.Sink, error) {
			return newPostgresSink(servertest.Postgres(b).URL(), "t", columns...)
		},
		"sqlite": func(b *testing.B) (stream.Sink, error) {
			return newSQLiteSink(filepath.Join(b.TempDir(), "x.db"), "t", columns...), nil
		},
	} {
		b.Run(name, func(b *testing.B) {
			s, err := open(b)
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			var body []byte
			for i := range lines {
				body = fmt.Appendf(body, `{"id":%d,"ts":"2026-10-01T12:00:00Z","method":"GET","url":"/api/v1/items/%d","status":200,"bytes":8271,`+
					`"ms":229.56,"user":{"id":64937,"name":"user64937","country":"ES"}}`+"\n", i, i%500)
			}
			rs, seq := storetest.NumberedRecords(0, blocks), uint64(0)
			b.ReportAllocs()
			for b.Loop() {
				for i := range rs {
					rs[i].Body, rs[i].ID.Seq, seq = body[:len(body)-1], seq, seq+1
				}
				if err := s.Write(b.Context(), rs, stream.Seen{}); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N)*blocks*lines/b.Elapsed().Seconds(), "lines/s")
		})
	}
}

// BenchmarkUpsert writes new keys in blocks of 3,000 lines, with and without the key entries that dead letters need.
func BenchmarkUpsert(b *testing.B) {
	const blocks, lines = 8, 3000
	url := servertest.Postgres(b).URL()
	for i, name := range []string{"sqlite/plain", "sqlite/tracked", "postgres/plain", "postgres/tracked"} {
		b.Run(name, func(b *testing.B) {
			cfg := upsertConfig(fmt.Sprint("t", i), "id")
			cfg.Role = cfg.Table
			s, err := sqlite.NewSink(filepath.Join(b.TempDir(), "x.db"), cfg), error(nil)
			if strings.HasPrefix(name, "postgres") {
				s, err = postgres.NewSink(url, cfg)
			}
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			ctx := replayorder.WithDeadLetters(b.Context(), &fakeDeadLetters{exist: strings.HasSuffix(name, "tracked")})
			rs, seq := storetest.NumberedRecords(0, blocks), uint64(0)
			for b.Loop() {
				for i := range rs {
					var body []byte
					for line := range uint64(lines) {
						body = fmt.Appendf(body, `{"id":%d,"name":"user%[1]d"}`+"\n", seq*lines+line)
					}
					rs[i].Body, rs[i].ID.Seq, seq = body[:len(body)-1], seq, seq+1
				}
				if err := s.Write(ctx, rs, stream.Seen{}); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N)*blocks*lines/b.Elapsed().Seconds(), "lines/s")
		})
	}
}

// BenchmarkRefused writes a block of which the table rejects every tenth line. The time per line should not grow with
// the size of the block.
func BenchmarkRefused(b *testing.B) {
	path, url := filepath.Join(b.TempDir(), "x.db"), servertest.Postgres(b).URL()
	column := table.Column{Name: "n", JSON: "n"}
	postgres, err := newPostgresSink(url, "t", column)
	if err != nil {
		b.Fatal(err)
	}
	for _, store := range []struct {
		driver, name string
		sink         stream.Sink
	}{{"sqlite", path, newSQLiteSink(path, "t", column)}, {"pgx", url, postgres}} {
		execSQL(b, openSQL(b, store.driver, store.name), `CREATE TABLE t (id bytea, line int, n int CHECK (n % 10 <> 9), UNIQUE (id, line))`)
		for _, n := range []int{1000, 10_000} {
			b.Run(fmt.Sprint(store.driver, "/", n), func(b *testing.B) {
				rs := blockOf(numberedJSONLines(n)...)
				for b.Loop() {
					if rs[0].ID.Seq++; !stream.IsPoison(store.sink.Write(b.Context(), rs, stream.Seen{})) {
						b.Fatal("no line is refused")
					}
				}
				b.ReportMetric(float64(b.N*n)/b.Elapsed().Seconds(), "lines/s")
			})
		}
		_ = store.sink.Close()
	}
}
