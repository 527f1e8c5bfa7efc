package follow

// A backup such as app.log.20260301 looks like the copy that logrotate's copytruncate makes. If the log is then edited or
// replaced, the follower finds its position only in the backup, and would take all of the log for new text. The two cases
// differ in what follows the copy: after a rotation, the next file does not repeat the copy's lines.

import (
	"bytes"
	"slices"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
)

// comparedBackupLines is how many of a copy's last lines are searched for in the next file. Most of them must be there,
// since any log repeats a line now and then.
const comparedBackupLines = 16

// continuesBackup reports whether the finished file was only a backup, and next begins with all of its text. If next is
// an edited version of that text instead, continuesBackup warns that it is read again.
func (fl *follower) continuesBackup(next *nextFile) bool {
	backup := fl.prevFile
	if fl.copiedInode == 0 || backup == nil || backup.IsDecoded() || next.IsDecoded() || fl.pos.Offset == 0 {
		return false
	}
	// Short logs may be alike by chance. But copytruncate would have left the original inode at the path.
	isConclusive := fl.pos.Offset >= filepos.ChecksumPageBytes || !next.isRotated && filelist.InodeOf(next.Info) != fl.copiedInode
	if isConclusive && next.ChecksumAt(fl.pos.Offset) == fl.pos.TrailingSum && fl.matchesPrefix(next.ReadTextAt(0, logrotate.PrefixBytes)) {
		return true
	}
	from := max(0, fl.pos.Offset-filepos.ChecksumPageBytes)
	lines := slices.Collect(bytes.Lines(backup.ReadTextAt(from, fl.pos.Offset-from)))
	lines = lines[max(0, len(lines)-comparedBackupLines):]
	nearbyText := next.ReadTextAt(max(0, min(fl.pos.Offset, next.Size)-maxRepeatSearchBytes/2), maxRepeatSearchBytes)
	repeated := 0
	for _, line := range lines {
		if bytes.Contains(nearbyText, line) {
			repeated++
		}
	}
	if repeated > 1 && 2*repeated > len(lines) {
		fl.log.Warn("a followed file seems to be an edited version of the copy beside it: it is read again from the start, so lines repeat",
			"file", next.Name(), "copy", backup.Name())
	}
	return false
}
