package csv

import (
	"strconv"
	"strings"
	"testing"
)

func TestDetectTypes(t *testing.T) {
	for want, columns := range map[ColumnType][]string{
		Boolean: {"true|FALSE", "T||f", "yes|No"},
		Integer: {"1|0", "-1||2", " 1|2 ", `"1"|2`, "-9223372036854775808"},
		Float:   {"1|1.5", ".5|5.", "-0.5|1e3|1E-3", "NaN|1", "1|-inf"},
		Text: {"007|1", "-007", "01.5", "+1", "1_000", "0x10", "1,5", "true|1", "y|n", " true", "NA|1", " |1", "-", ".", "1e", "e1", "1.2.3",
			"9223372036854775808", "9223372036854775808|1.5", "2026-01-02"},
		"": {"|"},
	} {
		for _, cells := range columns {
			text := []byte("k;a\nx;" + strings.ReplaceAll(cells, "|", "\nx;") + "\n")
			f, err := Detect(text, Dialect{Sep: ";", Skip: new(0)}, 1<<20, true, false, false)
			if err != nil {
				t.Fatal(err)
			}
			if got := f.DetectTypes(text[f.Size:], true); got["a"] != want || got["k"] != Text {
				t.Errorf("%q: got %v, want a to be %q", cells, got, want)
			}
		}
	}
}

func FuzzFits(f *testing.F) {
	for _, cell := range []string{"-1", " 2.5e-3 ", ".5", "nan", "007"} {
		f.Add(cell)
	}
	f.Fuzz(func(t *testing.T, cell string) {
		var format FileFormat
		isFloat := format.Fits(Float, []byte(cell))
		if format.Fits(Integer, []byte(cell)) && !isFloat {
			t.Errorf("%q is an integer, but no float", cell)
		}
		_, err := strconv.ParseFloat(strings.TrimPrefix(strings.Trim(cell, " "), "-"), 64)
		if isFloat && cell != "" && err != nil && !strings.Contains(err.Error(), "out of range") {
			t.Errorf("%q fits a float: %v", cell, err)
		}
	})
}
