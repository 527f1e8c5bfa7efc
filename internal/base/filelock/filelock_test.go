package filelock

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
)

func TestOnlyMissingLocksNameTheSetting(t *testing.T) {
	for cause, want := range map[error]bool{
		syscall.ENOSYS: true, syscall.EOPNOTSUPP: true, syscall.ENOLCK: true, syscall.EWOULDBLOCK: false, nil: false,
	} {
		if err := explain(cause, "--dir"); !errors.Is(err, cause) || strings.Contains(fmt.Sprint(err), "--dir") != want {
			t.Errorf("%v becomes %v, want the setting in it: %t", cause, err, want)
		}
	}
}
