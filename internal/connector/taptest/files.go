package taptest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/stream"
)

// ChangeFiles runs a script of the commands "write NAME TEXT", "append NAME TEXT", "remove NAME", "rename NAME NAME"
// and "link NAME NAME". The files that it touches get later timestamps than all existing ones.
func ChangeFiles(t *testing.T, dir, script string) {
	t.Helper()
	time.Sleep(20 * time.Millisecond) // two ticks of the file system's clock
	for line := range strings.SplitSeq(script, ";") {
		w := append(strings.Fields(line), "", "", "")
		path, arg := filepath.Join(dir, w[1]), w[2]
		var err error
		switch w[0] {
		case "write":
			WriteFile(t, dir, w[1], strings.ReplaceAll(arg, "/", "\n"))
		case "append":
			var f *os.File
			if f, err = os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0); err == nil {
				_, err = f.WriteString(strings.ReplaceAll(arg, "/", "\n"))
				err = errors.Join(err, f.Close())
			}
		case "remove":
			err = os.Remove(path)
		case "rename":
			err = os.Rename(path, filepath.Join(dir, arg))
		case "link":
			err = os.Symlink(path, filepath.Join(dir, arg))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// WantLag checks the lag of a tap in bytes.
func WantLag(t *testing.T, tp stream.Tap, at stream.Position, behind, total, files int64) {
	t.Helper()
	if got, want := TotalLag(t, tp, at), (stream.Lag{Unit: stream.LagBytes, Behind: behind, Total: total, Files: files}); got != want {
		t.Errorf("the lag is %+v, want %+v", got, want)
	}
}
