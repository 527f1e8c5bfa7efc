package redis

import (
	"net/url"
	"slices"
	"testing"

	"weir/internal/connector/store/storetest"
	"weir/internal/servertest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
	"weir/stream"
)

// Redis does not roll back what a script wrote before it failed. Whichever ACL permission is missing, a Write must
// still add either all of its entries or none.
func TestWriteIsAtomicWithMissingPermission(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	server := servertest.Redis(t)
	c := redistest.Client(t, server.URL())
	for command, want := range map[string][]string{"xtrim": storetest.NumberedBodies(0, 2), "append": nil, "xadd": nil, "set": nil} {
		if err := c.Do(t.Context(), c.B().AclSetuser().Username(command).Rule("on", ">secret", "~*", "+@all", "-"+command).Build()).Error(); err != nil {
			t.Fatal(err)
		}
		u, err := url.Parse(server.URL())
		if err != nil {
			t.Fatal(err)
		}
		u.User = url.UserPassword(command, "secret")
		s := openSink(t, SinkConfig{URL: u.String(), Stream: command, MaxLen: 1000})
		err = s.Write(t.Context(), storetest.NumberedRecords(0, 2), stream.Seen{Source: 7, Bytes: []byte("x")})
		if got := sortedEntryBodies(t, c, command); !slices.Equal(got, want) || (want == nil) != (stream.ExitCode(err) == 78) {
			t.Errorf("without %s: the stream has %q, want %q; the error is %v", command, got, want, err)
		}
	}
}
