package plainlog

import (
	"log/slog"
	"strings"
	"testing"
)

func TestPassageFollowsItsEntry(t *testing.T) {
	var out strings.Builder
	log := slog.New(NewHandler(&out, slog.LevelWarn)).With("role", "r")
	log.Warn("first", "err", "a\nb")
	log.Warn("second", "err", "a\nb", Key, "a\n  b\rweir: c\n")
	_, got, _ := strings.Cut(out.String(), `msg=first role=r err="a\nb"`+"\n")
	if want := " level=WARN msg=second role=r\n    a\n      b\n    weir: c\n"; !strings.HasSuffix(got, want) {
		t.Errorf("got %q, want it to end in %q", out.String(), want)
	}
}
