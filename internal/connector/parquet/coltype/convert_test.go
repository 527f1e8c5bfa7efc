package coltype

import (
	"bytes"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/taptest"
)

// fixedWidthTypes are the types of which every bit pattern, except a NaN with a payload, is a value.
var fixedWidthTypes = strings.Fields("integer bigint uinteger ubigint float16 real double uuid date timestamp timestamp(3) timestamptz(9) interval blob")

// checkValueSurvives renders raw bytes as a tap does, and expects the same bytes from the sink.
func checkValueSurvives(t *testing.T, typeIndex uint8, raw []byte) {
	s := taptest.Must(Parse(fixedWidthTypes[int(typeIndex)%len(fixedWidthTypes)], 0))
	render, width := RendererOf(new(s.SchemaElement()))
	want := AppendLengthPrefixed(nil, raw)
	if width > 0 {
		raw = append(bytes.Clone(raw), make([]byte, width)...)[:width]
		want = raw
	}
	value := render(nil, raw)
	got, fits := s.AppendConverted(nil, value, fieldpath.AppendUnquoted(nil, value), false)
	if string(value) == `"NaN"` {
		got, want = render(nil, got), value
	}
	if !fits || !bytes.Equal(got, want) {
		t.Fatalf("%s: %x is read as %s, and written as %x; fits: %v", s.TypeName(), want, value, got, fits)
	}
}

func TestEveryValueSurvives(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for i := range 30_000 {
		raw := make([]byte, 16)
		for k := range raw {
			raw[k] = []byte{0, 0xff, 0x7f, 0x80, '\\', byte(rng.Uint32()), byte(rng.Uint32())}[rng.IntN(7)]
		}
		checkValueSurvives(t, uint8(i), raw)
	}
	for i := range fixedWidthTypes {
		for _, n := range []int64{math.MinInt64, -math.MaxInt64, math.MaxInt64, math.MaxInt64 - 1, math.MinInt32, math.MaxInt32, -1, 0} {
			checkValueSurvives(t, uint8(i), []byte{byte(n), byte(n >> 8), byte(n >> 16), byte(n >> 24), byte(n >> 32), byte(n >> 40), byte(n >> 48), byte(n >> 56)})
		}
	}
}

func FuzzValueSurvives(f *testing.F) {
	f.Add(uint8(9), []byte("12345678"))
	f.Fuzz(checkValueSurvives)
}

// FuzzConvertedText checks that arbitrary text gives a value of the type's size, or none.
func FuzzConvertedText(f *testing.F) {
	for _, text := range []string{"0044-03-15 (BC) 12:00:00.5+00", "1 year 2 days 00:00:01", `\x00`, "23:59:59"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, name := range append([]string{"time", "time(3)", "int96", "bytea", "tinyint", "decimal(50,2)"}, fixedWidthTypes...) {
			s := taptest.Must(Parse(name, 0))
			_, width := RendererOf(new(s.SchemaElement()))
			if got, fits := s.AppendConverted(nil, AppendString(nil, []byte(text)), []byte(text), true); fits && width > 0 && len(got) != width {
				t.Fatalf("%q as %s has %d bytes, want %d", text, name, len(got), width)
			}
		}
	})
}
