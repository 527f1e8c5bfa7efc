// Package secretfile reads and writes the file of a cluster's secret. It has a line of 64 hex digits, and during a rotation a second one
// with the new secret. Several processes may share a file.
package secretfile

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"
)

const (
	// SecretBytes is the length of a secret.
	SecretBytes = 32
	// textMax is the most that is read of a file, in bytes: any more is no secret.
	textMax = 4 << 10
)

// ErrReadOnly says that a file is not meant to be written by this process.
var ErrReadOnly = errors.New("the secret file is read-only")

// Parse returns the one or two different secrets of a text, or nil if the text is anything else.
func Parse(text string) (secrets [][]byte) {
	for word := range strings.FieldsSeq(text) {
		secret, err := hex.DecodeString(word)
		if err != nil || len(secret) != SecretBytes || len(secrets) == 2 || len(secrets) == 1 && bytes.Equal(secret, secrets[0]) {
			return nil
		}
		secrets = append(secrets, secret)
	}
	return secrets
}

// Read returns the text of an open file. It never sees half of a Rewrite.
func Read(f *os.File) (string, error) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_SH) // pipes and some file systems have no locks
	text, err := io.ReadAll(io.LimitReader(f, textMax))
	return string(text), err
}

// TryLoad returns the secrets of a regular file, or nil if it has none or cannot be read.
func TryLoad(path string) [][]byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := Read(f) // a part of the text is no secret
	return Parse(text)
}

// Rewrite replaces the secrets of a file in place. So the file keeps its owner, mode and links, and its directory need not be writable.
// One write within the first sector makes the change, and pads what is then cut off, so a crash leaves the old or the new secrets.
func Rewrite(path string, secrets [][]byte) error {
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm()&0o222 == 0 { // root could write it all the same
		return ErrReadOnly
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return ErrReadOnly
	} else if err != nil {
		return fmt.Errorf("secret file: %w", err)
	}
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX) // as in Read
	var text []byte
	for _, secret := range secrets {
		text = append(hex.AppendEncode(text, secret), '\n')
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = f.WriteAt(append(text, bytes.Repeat([]byte{'\n'}, max(0, min(int(size), textMax)-len(text)))...), 0)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = f.Truncate(int64(len(text)))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("secret file: %w", err)
	}
	return nil
}
