package rotation

import (
	"fmt"
	"testing"
	"time"

	"weir/internal/connector/taptest"
)

func TestKeptListingEndsWithAChange(t *testing.T) {
	var d Dirs
	dir := t.TempDir()
	for i := range 6 {
		for i%3 == 0 && d.info == nil { // It is kept once the directory's time is old enough.
			taptest.Must(d.in(dir))
			time.Sleep(time.Millisecond)
		}
		taptest.Write(t, dir, fmt.Sprint(i), "")
		if names := taptest.Must(d.in(dir)); len(names) != i+1 {
			t.Fatalf("%d files are listed as %q", i+1, names)
		}
	}
}
