package perrecord

// Release 0.6.0 recorded the owners of a sink's names in a file of hashes, from which the file table cannot be filled.
// That file is therefore consulted for each name that the table lacks.

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/record/fileref"
)

// legacyOwner holds two hashes of an input's path: relative to the tap's pattern, and relative to the pipeline file. The
// first is 0 if the output is not named after a file.
type legacyOwner struct{ inPattern, inPipelineDir uint64 }

// loadLegacyOwners reads the file, whose entries are three little-endian uint64: the hash of a name, and its legacyOwner.
func loadLegacyOwners(env connector.SinkEnv) (map[uint64]legacyOwner, error) {
	const entryBytes = 3 * 8
	if env.DataDir == "" {
		return nil, nil
	}
	path := filepath.Join(env.DataDir, connector.LegacyOutputNames.Name, env.Pipeline, env.Role)
	entries, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, diskio.NewDiskError(path, err)
	}
	owners := make(map[uint64]legacyOwner)
	for order := binary.LittleEndian; len(entries) >= entryBytes; entries = entries[entryBytes:] {
		owners[order.Uint64(entries)] = legacyOwner{order.Uint64(entries[8:]), order.Uint64(entries[16:])}
	}
	return owners, nil
}

// checkLegacyOwner returns an error if the name belongs to another input. It only warns if that input had the same path
// within its pattern, because the hashes cannot tell whether its directory has moved.
func (s *claimingSink) checkLegacyOwner(ctx context.Context, c nameClaim) error {
	previous := s.legacyOwners[xxh3.HashString(c.name)]
	owner := legacyOwner{xxh3.HashString(c.record.Header[fileref.HeaderDir] + "/" + filepath.Base(c.Source)),
		xxh3.HashString(strings.TrimPrefix(c.Source, s.env.Dir+"/"))}
	switch {
	case previous.inPattern == 0, previous.inPipelineDir == owner.inPipelineDir, !s.HasOutput(ctx, c.name):
	case previous.inPattern == owner.inPattern:
		s.warnReplaced(c)
	default:
		return s.collisionError(c, "another input")
	}
	return nil
}
