package read

import (
	"context"
	"fmt"
	"os"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// checkUnchanged returns an error if the local file that was just read to its end has been overwritten meanwhile, so that its
// lines may be from two versions. Appending to it, touching it and renaming another file over it do no harm.
//
// A tap whose sinks take back the lines of an unfinished file starts that file over, as it does with a replaced object, and so
// does one that watches. Any other must not reach the end of its input, or the mixed output would be published. Neither must one
// whose file has shrunk, since its writer may not have finished.
func (s *multiFileSource) checkUnchanged(ctx context.Context) error {
	file, isLocal := s.file.InputFile.(*os.File)
	if !isLocal || !s.file.IsRegular {
		return nil
	}
	before, path := s.file.Info, s.paths[s.readIndex]
	now, err := file.Stat()
	if err != nil || now.Size() == before.Size() && now.ModTime().Equal(before.ModTime()) {
		return err
	}
	hasShrunk := now.Size() < before.Size()
	if atPath, err := os.Stat(path); !hasShrunk && (err != nil || !os.SameFile(atPath, now)) { // A log was rotated after an append.
		return nil
	}
	if !hasShrunk {
		read := filepos.Entry{Size: s.readOffset, CRC: s.readCRC}
		if prefix, err := inputfile.ScanRecordedPrefix(ctx, s.tap.Config, nil, path, read); err != nil || prefix.Matches(read) {
			return err
		}
	}
	if s.tap.Config.Watch || s.tap.hasPerInputSinks() && !hasShrunk {
		return text.ResetErrorf("%s was changed while it was read", path)
	}
	return fmt.Errorf("%s was changed while it was read, so its lines may be from two versions: run again once it is complete", path)
}
