package kinds

import (
	"testing"

	"weir/internal/connector/generate"
	"weir/internal/connector/taptest"
)

func TestInputSizeIsKnownOnlyForBoundedPlainText(t *testing.T) {
	dir := t.TempDir()
	a, compressed := taptest.WriteFile(t, dir, "a.txt", "12345\n"), taptest.WriteFile(t, dir, "b.txt.gz", "no size")
	taptest.WriteFile(t, dir, "c.txt", "123\n")
	for want, specs := range map[int64][]Tap{
		6:  {{File: a}},
		10: {{Glob: []string{dir + "/*.txt"}}, {Generate: &generate.TapSettings{Records: 2, Size: 4}}},
		0:  {{File: compressed}, {File: dir}, {File: a, Follow: true}, {File: a, CSV: true}, {Glob: []string{dir + "/*"}}, {Glob: []string{dir + "/x*"}}, {Stdin: true}, {Generate: &generate.TapSettings{}}},
	} {
		for _, tapSpec := range specs {
			if got := InputSize(&tapSpec); got != want {
				t.Errorf("%+v: %d bytes, want %d", tapSpec, got, want)
			}
		}
	}
}
