package cli

import (
	"fmt"
	"io"
	"net/netip"
	"strings"

	"weir/node"
)

// printStartupBanner prints the node's identity and the command with which other nodes join it. generated is the secret
// if this node has created it, and nil otherwise. Such a secret is printed nowhere else.
func printStartupBanner(w io.Writer, n *node.Node, cfg startConfig, generated []byte) {
	var b strings.Builder
	fmt.Fprintf(&b, "node %s at %s, cluster %s\n", n.ID(), n.Addr(), n.Cluster())
	if len(cfg.Node.Join) > 0 {
		fmt.Fprintf(&b, "joining through %s\n", strings.Join(cfg.Node.Join, ", "))
	} else {
		b.WriteString(joinHint(n.Addr(), generated))
	}
	if generated != nil && cfg.Node.DataDir != "" {
		fmt.Fprintf(&b, "and keep %s: this node needs it when it starts again\n", secretEnv)
	}
	_, _ = io.WriteString(w, b.String()) // If stderr fails, there is nowhere to report that.
}

// joinHint returns the lines that say how to add a node to the one at addr.
func joinHint(addr string, generated []byte) string {
	machine, command := "another machine", "weir start --join "+addr
	if parsed, _ := netip.ParseAddrPort(addr); parsed.Addr().IsLoopback() {
		machine, command = "this machine", command+" --listen "+netip.AddrPortFrom(parsed.Addr(), 0).String()
	}
	if generated == nil {
		machine += " with the same secret"
	} else {
		command = fmt.Sprintf("%s=%x %s", secretEnv, generated, command)
	}
	return fmt.Sprintf("to add a node, run this on %s (the role is optional):\n  %s --role ROLE -- PROGRAM ARG...\n", machine, command)
}
