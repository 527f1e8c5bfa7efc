// Package secretfile reads and writes the file that holds a cluster's secret. The file has one line of 64 hex digits.
// During a secret rotation it has a second line with the new secret. Several processes may share one file.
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
	// maxFileBytes is how much of a file is read. A longer file is not a secret file.
	maxFileBytes = 4 << 10
)

// ErrReadOnly is returned by Rewrite if this process lacks write access to the file, or if the file's mode lets nobody
// write it.
var ErrReadOnly = errors.New("the secret file is read-only")

// Parse returns the secrets in text, which must be one secret or two different ones. It returns nil for anything else.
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

// Read returns the contents of an open file. It takes a shared lock, so it never sees a partial Rewrite.
func Read(f *os.File) (string, error) {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_SH) // Best effort: pipes and some file systems do not support locks.
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	return string(text), err
}

// TryLoad returns the secrets in a regular file, or nil if the file has none or cannot be read.
func TryLoad(path string) [][]byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := Read(f) // If the read fails in the middle of a secret, Parse rejects the text.
	return Parse(text)
}

// Rewrite replaces the secrets in a file. It writes in place, so the file keeps its owner, mode and links, and its
// directory need not be writable.
//
// A crash leaves either the old or the new secrets, because the change is a single write within the first disk sector.
// If the old text is longer, that write pads the new text with newlines, so that no old secret remains behind it. The
// padding is truncated afterwards.
func Rewrite(path string, secrets [][]byte) error {
	info, err := os.Stat(path)
	if err == nil && info.Mode().Perm()&0o222 == 0 { // Check the mode explicitly, because root could write the file anyway.
		return ErrReadOnly
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return ErrReadOnly
	} else if err != nil {
		return fmt.Errorf("secret file: %w", err)
	}
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX) // Best effort, as in Read.
	var text []byte
	for _, secret := range secrets {
		text = append(hex.AppendEncode(text, secret), '\n')
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = f.WriteAt(append(text, bytes.Repeat([]byte{'\n'}, max(0, min(int(size), maxFileBytes)-len(text)))...), 0)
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
