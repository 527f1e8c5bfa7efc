package node

import "testing"

func TestZoneNames(t *testing.T) {
	for zone, valid := range map[string]bool{"": true, "rack-1": true, "ip-10-0-0-1.ec2.internal": true, "a b": false, "a/b": false} {
		err := Config{Zone: zone}.validate()
		if (err == nil) != valid {
			t.Errorf("zone %q: got %v, want it valid: %v", zone, err, valid)
		}
	}
}
