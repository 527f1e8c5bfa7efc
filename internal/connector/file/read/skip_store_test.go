package read

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"weir/internal/connector/badinput"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// A watching tap stores the complete text of what it skips, and does not move past an item that cannot be stored.
func TestSkippedInputIsStored(t *testing.T) {
	long, errFull := strings.Repeat("x", 300<<10), errors.New("the disk is full")
	for name, c := range map[string]struct {
		cfg           text.Config
		content, want string
	}{
		"a long line":  {text.Config{RecordMax: 100}, long + "\n1\n", long},
		"a ragged row": {text.Config{CSV: true}, "k,v\n2,Lee, Ann\n3,a\n", "2,Lee, Ann"},
		"a long row":   {text.Config{RecordMax: 100, CSV: true}, "k,v\n1,a\n2," + long + "\n", "2," + long},
		"an archive":   {text.Config{}, "PK\x03\x04", ""},
	} {
		for _, storeErr := range []error{nil, errFull} {
			synctest.Test(t, func(t *testing.T) {
				var stored []string
				ctx := new(badinput.Counter).NewContext(t.Context(), slog.New(slog.DiscardHandler), func(_ context.Context, _ error, data []byte) error {
					stored = append(stored, string(data))
					return storeErr
				})
				tap, part := newWatchTap(t, true, c.cfg, map[string]string{"a": c.content})
				r := taptest.Must(tap.SkipHistory(nil).Open(ctx, part, nil))
				defer r.Close()
				var err error
				for err == nil {
					_, _, err = r.Next(ctx)
				}
				if wantErr := cmp.Or(storeErr, stream.ErrGap); !errors.Is(err, wantErr) || !slices.Equal(stored, []string{c.want}) {
					t.Errorf("%s: stored %.40q and returned %v, want %.40q and %v", name, stored, err, c.want, wantErr)
				}
			})
		}
	}
}
