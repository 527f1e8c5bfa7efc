package tap

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"weir/node/spec"
)

// Size is how many bytes a tap has to read; 0 where that is not known, as of packed files, or has no end. The bytes of CSV
// are other ones when they were read: JSON has more.
func Size(t *spec.Tap) (sum int64) {
	paths := []string{t.File}
	switch {
	case t.CSV, t.Watch:
		return 0
	case t.Generate != nil:
		return int64(t.Generate.Records) * int64(cmp.Or(t.Generate.Size, 128)+1) // as spec.Generate says
	case len(t.Glob) > 0:
		ms, _ := expand(t.Glob) // the tap says what is wrong
		paths = nil
		for _, m := range ms.all {
			paths = append(paths, m.path)
		}
	case t.File == "" || t.Follow:
		return 0
	}
	for _, path := range paths {
		info, err := os.Stat(path)
		if err == nil && info.IsDir() {
			continue
		}
		if err != nil || !info.Mode().IsRegular() || slices.Contains([]string{".gz", ".zst"}, filepath.Ext(path)) {
			return 0
		}
		sum += info.Size()
	}
	return sum
}
