package read

import (
	"testing"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

// A generation that an earlier release started keeps that release's CSV parsing, so that its blocks and their IDs stay
// the same.
func TestCSVKeepsLegacyDialectWithinGeneration(t *testing.T) {
	cfg := text.Config{CSV: true}
	tp := taptest.Must(NewFileTap(taptest.WriteFile(t, t.TempDir(), "x.csv", "a, b\n1,2\n,\n\n\"x\r\ny\",3\n"), cfg))
	_, marks, _ := taptest.ReadCSV(t, tp, nil)
	at := taptest.Must(filepos.Decode(marks[0]))
	at.RuleHash = text.NewFramingRule(cfg, text.FrameGrowingBlocks).Hash("csv")
	if got, _, err := taptest.ReadCSV(t, tp, at.Append(nil)); got != `{"a":""," b":""} {"a":"x\ny"," b":"3"}` || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

// When a file has grown, a later run resumes at the start of a row.
func TestGrownCSVResumesAtRowStart(t *testing.T) {
	for _, tc := range []struct{ whole, open, more string }{
		{"a,b\n1\",2\n", "", "3,4\n"},
		{"a,b\n1\",2\n", "3,4", "5\n"},
		{"a;b\r1;2\r", "", "3;4\r"},
		{"a;b\r1;2\r", "3;\"4\n", "\"\r"},
		{taptest.EncodeUTF16("\ufeffa,b\r\n1,Ċ\r\n", false), "", taptest.EncodeUTF16("3,4\r\n", false)},
		{taptest.EncodeUTF16("\ufeffa,b\r\n", true), taptest.EncodeUTF16("1,Ċ", true), taptest.EncodeUTF16("3\r\n", true)},
	} {
		path := taptest.WriteFile(t, t.TempDir(), "x.csv", tc.whole+tc.open+tc.more)
		had, err := inputfile.ScanPrefix(t.Context(), text.Config{CSV: true}, nil, path, 0, int64(len(tc.whole+tc.open)))
		if got := had.ResumeOffset().Offset; got != int64(len(tc.whole)) || err != nil {
			t.Errorf("%q: it goes on at byte %d, %v", tc, got, err)
		}
	}
}
