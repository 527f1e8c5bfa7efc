package reasoncode

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestCodeSurvivesWrappingAndOverridesText(t *testing.T) {
	err := fmt.Errorf("role r: %w", Wrap(Standby, io.EOF))
	if Of(err) != Standby || !errors.Is(err, io.EOF) || err.Error() != "role r: EOF" {
		t.Errorf("got code %q for %q, want %q with the cause and its text intact", Of(err), err, Standby)
	}
	lookalike := errors.New("the program knows no call, and stands by")
	for _, decode := range []func(Code, string) Code{OfIdleRole, OfPeerError} {
		if got := decode(Of(lookalike), lookalike.Error()); got != Other {
			t.Errorf("got %q for an error that only resembles a known one, want %q", got, Other)
		}
	}
}

func TestMessagesOfOlderNodesAreDecoded(t *testing.T) {
	for text, want := range map[string]Code{
		"":                           "",
		"there is no python3":        Other,
		"its files are on their way": AwaitingFiles,
		"this node owns no shard of role r, and stands by": Standby,
		"role r has the 2 nodes that it began with":        FixedNodeSet,
		"no node sends the shipped files 0123: EOF":        FilesUnavailable,
	} {
		if got := OfIdleRole("", text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got := FailedRun("it cannot start for run 12: no such file"); got != 12 {
		t.Errorf("got run %d, want 12", got)
	}
	if got := OfPeerError("", `node a knows no call "x"`); got != UnknownCall {
		t.Errorf("got %q, want %q", got, UnknownCall)
	}
}
