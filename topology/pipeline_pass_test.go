package topology

import "testing"

func TestPassNames(t *testing.T) {
	if got := PassName(PassName("run", 2), 3); got != "run~3" || FirstPass(got) != "run" {
		t.Errorf("the third pass is %s, and its first %s", got, FirstPass(got))
	}
	for _, tt := range []struct {
		name  string
		owner NodeID
		valid bool
	}{
		{"run", "", true}, {"run~2", "n", true}, {"run~2", "", false}, {"run~", "n", false}, {"~2", "n", false}, {"run~2~3", "n", false},
		{"a/b~2", "n", false},
	} {
		if err := (Pipeline{Name: tt.name, Owner: tt.owner}).validateName(); (err == nil) != tt.valid {
			t.Errorf("%q with the owner %q: %v", tt.name, tt.owner, err)
		}
	}
}
