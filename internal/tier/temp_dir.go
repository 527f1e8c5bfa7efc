package tier

import "os"

// maxTempDirBytes leaves room below the temporary directory for a test's Unix sockets, whose paths have about 100 bytes at most.
const maxTempDirBytes = 16

// UseShortTempDir points TMPDIR at /tmp if it is too long for sockets, as it is on macOS. Call it in TestMain.
func UseShortTempDir() {
	if len(os.TempDir()) > maxTempDirBytes {
		os.Setenv("TMPDIR", "/tmp")
	}
}
