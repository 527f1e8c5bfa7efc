package csv

import (
	"strings"
	"testing"
)

func TestDetectRejectsAmbiguousHeaders(t *testing.T) {
	for _, tc := range []struct {
		text    string
		dialect Dialect
		want    string // the first column's name, or a part of the rejection message
	}{
		{"# of items,name\n3,pear\n", Dialect{}, "# of items"},
		{"# of items,name\nmany,plum\n3,pear\n", Dialect{}, "if line 1 has them, write csv: {skip: 0}"},
		{"# of items, name\nmany, plum\n3, pear\n", Dialect{}, "may begin with a comment"},
		{"# of items,name\nmany,plum\n3,pear\n", Dialect{Skip: new(0)}, "# of items"},
		{"# made by Ann, today\ncount,name\n3,pear\n", Dialect{}, "count"},
		{"a;b,c\n1,2\n", Dialect{}, "a;b"},
		{"a;b,c\n1;2,3\n", Dialect{}, "write csv: {sep: ';'} or csv: {sep: ','}"},
		{"a;b,c\n1;2,3\n", Dialect{Sep: ","}, "a;b"},
		{"id,city\n1,Rome\n", Dialect{Sep: "\t"}, "if that is its separator, write csv: {sep: ','}"},
		{"last, first\nPlato\n", Dialect{Sep: "\t"}, "last, first"},
		{"a\tb\n1\t\"x\n2\ty\"\n", Dialect{}, "if quotes are plain text"},
		{"a\tb\n1\t\"x\n2\ty\"\n", Dialect{Quotes: "double"}, "a"},
		{"item;price, net\npear;2,5\n", Dialect{}, "item"},
	} {
		f, err := Detect([]byte(tc.text), tc.dialect, 1<<20, true, false, false)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(f.Unclear, tc.want) && (f.Unclear != "" || f.columns[0].name != tc.want) {
			t.Errorf("%q: the first name is %q, and the refusal %q; want %q", tc.text, f.columns[0].name, f.Unclear, tc.want)
		}
	}
}

func TestAppendRejectsTwoReadingsAfterTheSample(t *testing.T) {
	const row = "1\t\"x\n2\ty\"\n"
	text := "a\tb\n" + strings.Repeat("0\tplain\n", maxSampleRows) + row
	for quotes, isRejected := range map[string]bool{"": true, "double": false} {
		f, err := Detect([]byte(text), Dialect{Quotes: quotes}, 1<<20, true, false, false)
		if err != nil || f.Unclear != "" {
			t.Fatalf("quotes %q: got %+v, %v; want a sample without the row", quotes, f, err)
		}
		if got, _, err := f.Append(nil, []byte(row), 0, true, false); (err != nil) != isRejected {
			t.Errorf("quotes %q: got %s, %v; want a rejection: %t", quotes, got, err, isRejected)
		}
	}
}
