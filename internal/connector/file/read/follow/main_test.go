package follow

import (
	"testing"

	"go.uber.org/goleak"

	"weir/internal/tier"
)

func init() { tier.SeedRapid() }

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
