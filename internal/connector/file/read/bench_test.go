package read

import (
	"bytes"
	"io"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// BenchmarkFile reads lines of 128 bytes.
func BenchmarkFile(b *testing.B) {
	const lines = 64 << 10
	tp, err := NewFileTap(taptest.WriteFile(b, b.TempDir(), "f", string(bytes.Repeat(append(bytes.Repeat([]byte("x"), 127), '\n'), lines))), text.Config{})
	if err != nil {
		b.Fatal(err)
	}
	parts, _ := tp.Partitions(b.Context())
	b.SetBytes(128)
	b.ReportAllocs()
	r, err := tp.Open(b.Context(), parts[0], nil)
	for b.Loop() {
		if err != nil {
			b.Fatal(err)
		}
		if _, _, err = r.Next(b.Context()); err == io.EOF {
			_ = r.Close()
			r, err = tp.Open(b.Context(), parts[0], nil)
		}
	}
}

// BenchmarkRead reads 32 MiB in lines of 128 bytes, as the runner does.
func BenchmarkRead(b *testing.B) {
	const size = 32 << 20
	path := taptest.WriteFile(b, b.TempDir(), "f", string(bytes.Repeat(append(bytes.Repeat([]byte("x"), 127), '\n'), size/128)))
	for name, tp := range map[string]stream.Tap{
		"blocks":                  taptest.Must(NewFileTap(path, text.Config{Block: true, Workers: 2})).(stream.RereadTap).SkipHistory(nil),
		"numbered blocks":         taptest.Must(NewFileTap(path, text.Config{Block: true, Workers: 2, Numbered: true})).(stream.RereadTap).SkipHistory(nil),
		"followed lines":          taptest.Must(NewFollowTap(path, text.Config{})),
		"numbered followed lines": taptest.Must(NewFollowTap(path, text.Config{Numbered: true})),
	} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(size)
			b.ReportAllocs()
			for b.Loop() {
				r := taptest.Must(tp.Open(b.Context(), path, nil))
				for n := 0; n < size; {
					out, _, err := r.Next(b.Context())
					if n += len(out.Body) + 1; err != nil {
						b.Fatal(err)
					}
				}
				_ = r.Close()
			}
		})
	}
}
