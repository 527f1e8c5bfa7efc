package table_test

import (
	"bytes"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"testing"

	"weir/internal/connector/table"
	"weir/stream"
)

// testLargeDedupSet covers a dedup set that grows to megabytes, as it does while one slow record is unacked. A
// transaction must not rewrite all of it. A restarted sink must load all of it, but nothing from before the last
// complete replacement, even if another node wrote that replacement.
func testLargeDedupSet(t *testing.T, db *sql.DB, open func(table.Config) stream.Sink) {
	const writes, partBytes, rewrittenMax = 120, 6 << 10, 64 << 10
	cfg := upsertConfig("long_progress", "id")
	cfg.Role = "p/long"
	s := open(cfg)
	defer func() { s.Close() }()
	other := open(cfg)
	defer other.Close()
	source := rand.NewChaCha8([32]byte{56})
	dice := rand.New(source)
	var want []byte
	for i := range writes {
		seen := stream.Seen{Source: 7, Bytes: make([]byte, 1+dice.IntN(partBytes)), Whole: i%30 == 29 || i == 35}
		if seen.Whole {
			seen.Bytes, want = make([]byte, 1+(i%4)*(20<<10)), nil
		}
		source.Read(seen.Bytes)
		want = append(want, seen.Bytes...)
		writer := s
		if i == 20 || i == 72 {
			writer, seen.Whole, want = other, true, seen.Bytes
		}
		if err := writer.Write(t.Context(), blockOf(fmt.Sprintf(`{"id":%d}`, i)), seen); err != nil {
			t.Fatal(err)
		}
		var longest int
		if err := db.QueryRow(`SELECT max(length(seen)) FROM weir_seen WHERE sink = 'p/long'`).Scan(&longest); err != nil || longest > rewrittenMax {
			t.Fatalf("after write %d, a row has %d bytes: %v", i, longest, err)
		}
		if i%13 == 0 {
			s.Close()
			s = open(cfg)
		}
		if got, err := s.Load(t.Context(), 7); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("after write %d, Load returns %d bytes, want %d others: %v", i, len(got), len(want), err)
		}
	}
}
