package runner

import (
	"errors"
	"testing"

	"weir/internal/state/shardhost"
)

func TestDecideFate(t *testing.T) {
	taken := errors.New("other nodes serve it")
	for name, c := range map[string]struct {
		standing standing
		want     fate
		why      error
	}{
		"nothing has changed":         {standing{}, continues, nil},
		"its shards have moved":       {standing{moved: true}, renews, shardhost.ErrMoved},
		"its last shard has moved":    {standing{moved: true, refused: taken}, renews, shardhost.ErrMoved},
		"the next run begins":         {standing{nextRun: true}, renews, errNextRun},
		"others were first":           {standing{refused: taken}, yields, taken},
		"it has missed a version":     {standing{stranded: true}, restarts, errStranded},
		"its pipeline was made again": {standing{stranded: true, refused: taken}, restarts, errStranded},
		"another program is shipped":  {standing{superseded: errShipped}, restarts, errShipped},
		"it has other settings":       {standing{outdated: true}, restarts, errSettings},
	} {
		if got, why := decideFate(c.standing); got != c.want || !errors.Is(why, c.why) {
			t.Errorf("%s: it %s (%v), want %s (%v)", name, got, why, c.want, c.why)
		}
	}
}

func TestDecideStorage(t *testing.T) {
	for name, c := range map[string]struct {
		at   placement
		want storage
		why  error
	}{
		"a handler":                   {placement{}, noChoice, nil},
		"spool files only":            {placement{canSpool: true, spooled: true}, noChoice, nil},
		"the log has shards":          {placement{canSpool: true, sharded: true}, noChoice, errStorage},
		"a step where files were":     {placement{canShard: true, spooled: true}, noChoice, errStorage},
		"it has begun with files":     {placement{canShard: true, canSpool: true, spooled: true}, inSpool, nil},
		"a total beside older nodes":  {placement{canShard: true, canSpool: true, older: true}, inSpool, nil},
		"a step beside older nodes":   {placement{canShard: true, older: true}, inShards, errOlder},
		"the leader has yet to place": {placement{canShard: true, canSpool: true}, inShards, errUnplaced},
		"it is placed":                {placement{canShard: true, canSpool: true, sharded: true}, inShards, nil},
	} {
		if got, why := decideStorage(c.at); got != c.want || !errors.Is(why, c.why) {
			t.Errorf("%s: %s (%v), want %s (%v)", name, got, why, c.want, c.why)
		}
	}
}
