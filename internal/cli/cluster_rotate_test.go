package cli

import (
	"testing"
)

func TestIsRemotePlainHTTP(t *testing.T) {
	for addr, want := range map[string]bool{
		"": false, "unix:/x": false, "https://a:1": false, "localhost:1": false, "http://127.0.0.1:1": false, "[::1]:1": false,
		"a:1": true, "http://10.0.0.1:1": true,
	} {
		if isRemotePlainHTTP(addr) != want {
			t.Errorf("%q: want %v", addr, want)
		}
	}
}
