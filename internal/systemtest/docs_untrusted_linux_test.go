package systemtest

import (
	"os"
	"strings"
	"testing"

	"weir/internal/tier"
)

// untrustedMachineScript runs both recipes on the lab's caller. Host a runs the program. Host b stands for the user's
// node, to which the caller forwards an HTTP server.
const untrustedMachineScript = `
set -e
printf '#!/bin/sh\nwhile read -r n; do echo "$n:${WEIR_SECRET:-no secret}"; done\n' | ssh a 'cat >model; chmod +x model'
cat >server.py <<'END'
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body.upper())
http.server.HTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
END
python3 server.py >/dev/null 2>&1 &
sh ../tunnel.sh >/dev/null 2>&1 &
tar c .ssh | ssh b tar x
ssh b 'until curl -sf -d x 127.0.0.1:8001 >/dev/null; do sleep 0.1; done'
echo 7 | ssh b 'WEIR_SECRET=$(../weir cluster secret) ../weir run ../borrowed.yaml'
`

// TestUntrustedMachineRecipes follows the section "A machine that you do not trust" of the manual.
func TestUntrustedMachineRecipes(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 3)
	lab := newSSHLab(t, buildWeir(t))
	names := strings.NewReplacer("gpu-box$ ", "", "gpu-box", "a", "tunnel@your-node", "b")
	files := map[string]string{"yaml": "borrowed.yaml", "console": "tunnel.sh"}
	for _, block := range codeBlockPattern.FindAllStringSubmatch(readDocPages(t)["docs/concepts/security.md"], -1) {
		if name := files[block[1]]; name != "" {
			if err := os.WriteFile(lab.path(name), []byte(names.Replace(block[2])), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	var stderr strings.Builder
	cmd := lab.userCommand(untrustedMachineScript)
	cmd.Stderr = &stderr
	if got, err := cmd.Output(); err != nil || string(got) != "7:NO SECRET\n" {
		t.Errorf("got %q, %v; want the line from both recipes\n%s", got, err, &stderr)
	}
}
