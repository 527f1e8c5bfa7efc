package systemtest

import (
	"os/exec"
	"path/filepath"
	"testing"

	"weir/internal/tier"
)

// pickledMapScript sends values that JSON cannot hold, and an item that fails, to the host a.
const pickledMapScript = `from decimal import Decimal
from pathlib import Path

import weir_sdk


def invert(item):
    number, data = item
    return 1 / number, data[::-1], Path.home()


if __name__ == "__main__":
    items = [(Decimal(4), b"\xff\0"), (Decimal(0), b""), (Decimal(8), b"ab")]
    for result in weir_sdk.map(invert, items, on="a", pickle=True, return_exceptions=True):
        if isinstance(result, weir_sdk.WeirError):
            print("failed", "DivisionByZero" in str(result))
        else:
            print(result[:2], result[2].name)
`

// TestMapOn checks that pickled items, results and failures of Python's map travel to an ssh host and back.
func TestMapOn(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 2)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	sdk, err := filepath.Abs(filepath.Join(repoRoot, "sdk", "python", "weir_sdk"))
	if err != nil {
		t.Fatal(err)
	}
	l := newSSHLab(t, weir)
	l.sh(`cd "$LAB" && mkdir sdk && cp -R '` + sdk + `' sdk && chmod -R a+rX sdk`)
	l.write("script.py", pickledMapScript)
	const want = "(Decimal('0.25'), b'\\x00\\xff') a\nfailed True\n(Decimal('0.125'), b'ba') a\n"
	l.expectOutput("PYTHONPATH=../sdk python3 script.py", want)
}
