package ship

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// CopyTo creates the directory dest, and copies the bundle's files into it from their originals.
func (b *Bundle) CopyTo(dest string) error {
	if err := os.Mkdir(dest, 0o700); err != nil {
		return err
	}
	for _, e := range b.manifest.entries {
		var err error
		switch destPath := filepath.Join(dest, e.name); e.kind {
		case kindDir:
			err = os.Mkdir(destPath, 0o700)
		case kindSymlink:
			target, _ := filepath.Rel(path.Dir(e.name), e.target) // cannot fail: both paths are relative to the bundle's root
			err = os.Symlink(target, destPath)
		case kindExecutable:
			err = b.copyFile(e, destPath, 0o700)
		default:
			err = b.copyFile(e, destPath, 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *Bundle) copyFile(e manifestEntry, destPath string, mode fs.FileMode) error {
	if local, _ := b.lookupFile(e.hash); local.substitute != nil {
		return os.WriteFile(destPath, local.substitute, mode)
	}
	src, err := b.openFile(e.name)
	if err != nil {
		return unreadableError(e.name, err)
	}
	defer src.Close()
	dest, err := os.OpenFile(destPath, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(dest, src)
	return errors.Join(err, dest.Close())
}
