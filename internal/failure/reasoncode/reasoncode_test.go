package reasoncode

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestCodeSurvivesWrapping(t *testing.T) {
	err := fmt.Errorf("role r: %w", Wrap(Standby, io.EOF))
	if Of(err) != Standby || !errors.Is(err, io.EOF) || err.Error() != "role r: EOF" {
		t.Errorf("got code %q for %q, want %q with the cause and its text intact", Of(err), err, Standby)
	}
}
