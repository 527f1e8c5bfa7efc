package logrotate

import (
	"fmt"
	"testing"
	"time"

	"weir/internal/connector/taptest"
)

func TestDirCacheIsInvalidatedByChange(t *testing.T) {
	var d DirCache
	dir := t.TempDir()
	for i := range 6 {
		for i%3 == 0 && d.info == nil { // The listing is cached once the directory's ctime is old enough.
			taptest.Must(d.readNames(dir))
			time.Sleep(time.Millisecond)
		}
		taptest.WriteFile(t, dir, fmt.Sprint(i), "")
		if names := taptest.Must(d.readNames(dir)); len(names) != i+1 {
			t.Fatalf("%d files are listed as %q", i+1, names)
		}
	}
}

func TestLongerNumberIsNotARotation(t *testing.T) {
	for _, c := range []struct {
		base, name string
		want       bool
	}{
		{"app.log.1", "app.log.21.gz", false},
		{"app.log.1", "app.log.12", false},
		{"app1.log", "app12.log", false},
		{"app1.log", "app1.2.log", true},
		{"app.log", "app.log.21.gz", true},
		{"app1", "app12026-03-01", true},
	} {
		if _, put, _ := parseRotatedName(c.base, c.name); (put != "") != c.want {
			t.Errorf("%s is a rotation of %s: %t, want %t", c.name, c.base, put != "", c.want)
		}
	}
}
