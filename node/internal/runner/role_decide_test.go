package runner

import (
	"errors"
	"testing"

	"weir/internal/state/shardhost"
	"weir/node/internal/hotswap"
	"weir/node/internal/links"
)

func TestDecideRoleAction(t *testing.T) {
	taken := errors.New("other nodes serve it")
	for name, c := range map[string]struct {
		changes roleChanges
		want    roleAction
		cause   error
	}{
		"nothing has changed":         {roleChanges{}, keepRunning, nil},
		"its shards have moved":       {roleChanges{shardsMoved: true}, restartQuietly, shardhost.ErrMoved},
		"its last shard has moved":    {roleChanges{shardsMoved: true, rejection: taken}, restartQuietly, shardhost.ErrMoved},
		"the next run begins":         {roleChanges{nextRunStarted: true}, restartQuietly, errNextRun},
		"others were first":           {roleChanges{rejection: taken}, stopRole, taken},
		"it has missed a version":     {roleChanges{undeliverable: true}, restartWithWarning, links.ErrUndeliverable},
		"its pipeline was made again": {roleChanges{undeliverable: true, rejection: taken}, restartWithWarning, links.ErrUndeliverable},
		"calls have side effects":     {roleChanges{settingsChanged: true, hasSideEffects: true}, restartAfterDrain, errSettingsChanged},
		"another program is shipped":  {roleChanges{programSwitchErr: hotswap.ErrReplaced}, restartWithWarning, hotswap.ErrReplaced},
		"it has other settings":       {roleChanges{settingsChanged: true}, restartWithWarning, errSettingsChanged},
	} {
		if got, why := decideRoleAction(c.changes); got != c.want || !errors.Is(why, c.cause) {
			t.Errorf("%s: it %s (%v), want %s (%v)", name, got, why, c.want, c.cause)
		}
	}
}

func TestDecideStorage(t *testing.T) {
	for name, c := range map[string]struct {
		at   storageFacts
		want storageKind
		why  error
	}{
		"a handler":                   {storageFacts{}, storageNotChosen, nil},
		"spool files only":            {storageFacts{canSpool: true, hasSpool: true}, storageNotChosen, nil},
		"the log has shards":          {storageFacts{canSpool: true, hasShards: true}, storageNotChosen, errStorageMismatch},
		"a step where files were":     {storageFacts{canShard: true, hasSpool: true}, storageNotChosen, errStorageMismatch},
		"it has begun with files":     {storageFacts{canShard: true, canSpool: true, hasSpool: true}, storageSpool, nil},
		"the leader has yet to place": {storageFacts{canShard: true, canSpool: true}, storageShards, errShardsUnplaced},
		"it is placed":                {storageFacts{canShard: true, canSpool: true, hasShards: true}, storageShards, nil},
	} {
		if got, why := decideStorage(c.at); got != c.want || !errors.Is(why, c.why) {
			t.Errorf("%s: %s (%v), want %s (%v)", name, got, why, c.want, c.why)
		}
	}
}
