package function

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestImportsAreReportedBeforeTheirEffects(t *testing.T) {
	for file, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"src/shop/score.py": {map[string]string{
			"src/shop/__init__.py": "", "src/shop/rates.py": "RATE = 1", "src/shop/unused.py": "",
			"src/shop/late.py":            "open(__file__, 'a').write('# edited')",
			"env/site-packages/vendor.py": "",
			"src/shop/score.py": "import csv, sys, weir_sdk\nsys.path.append('env/site-packages')\nimport vendor\nfrom . import rates\n" +
				"def f(d):\n from . import late",
		}, "src/shop/__init__.py src/shop/rates.py src/shop/score.py ready src/shop/late.py response response"},
		"score.mjs": {map[string]string{
			"lib/rates.cjs": `require("./table.json")`, "lib/table.json": "1", "unused.mjs": "",
			"late.mjs":                     `import fs from "fs"; fs.appendFileSync("late.mjs", "// edited")`,
			"node_modules/vendor/index.js": "",
			"score.mjs":                    `import "weir-sdk"; import "vendor"; import "./lib/rates.cjs"; export const f = async () => { await import("./late.mjs") }`,
		}, "lib/rates.cjs lib/table.json score.mjs ready late.mjs response response"},
	} {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			requests := `{"id":1,"attempt":1,"body":"1"}` + "\n" + `{"id":2,"attempt":1,"body":"1"}` + "\n"
			stdout, stderr, _ := runRunner(t, writeFiles(t, c.files), Settings{File: file, Name: "f", ReportsImports: true}, requests)
			var events []string
			for line := range strings.Lines(strings.TrimSpace(stdout)) {
				var message struct {
					Runner  string
					Modules []struct{ Path, SHA256 string }
					Done    bool
				}
				if err := json.Unmarshal([]byte(line), &message); err != nil {
					t.Fatal(err)
				}
				for _, module := range message.Modules {
					if want := fmt.Sprintf("%x", sha256.Sum256([]byte(c.files[module.Path]))); module.SHA256 != want {
						t.Errorf("%s has the hash %s, want %s, that of the text which was loaded", module.Path, module.SHA256, want)
					}
					events = append(events, module.Path)
				}
				switch {
				case message.Done:
					events = append(events, "response")
				case message.Runner == "ready":
					slices.Sort(events) // The order of the first imports does not matter.
					events = append(events, "ready")
				}
			}
			if got := strings.Join(events, " "); got != c.want {
				t.Errorf("got %q, want %q; the output is %q", got, c.want, stdout+stderr)
			}
		})
	}
}
