package shellcmd

import (
	"strings"
	"testing"
)

func TestVariables(t *testing.T) {
	for text, want := range map[string]string{
		`ask --model "$MODEL" ${SIZE:-$DEFAULT} '$QUOTED' $1 $?`: "MODEL SIZE DEFAULT",
		`echo $((LIMIT + 1)) $(cat $FILE)`:                       "LIMIT FILE",
		`sh -c 'echo $INNER'`:                                    "INNER",
		`echo "$UNCLOSED`:                                        "",
	} {
		if got := strings.Join(Variables(nil, text), " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
	if got := Variables([]string{"bash", "-c", "echo $MODEL"}, ""); len(got) != 1 || got[0] != "MODEL" {
		t.Errorf("bash -c: got %q, want MODEL", got)
	}
}
