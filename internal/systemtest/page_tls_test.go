//go:build browser

package systemtest

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// trustCertificate makes the browser accept a self-signed certificate.
func trustCertificate(cert *x509.Certificate) chromedp.ExecAllocatorOption {
	hash := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(hash[:]))
}

// TestPageBehindTLS checks polling, a stream and an action on a node with TLS, and through a proxy with TLS and a path
// prefix. It also checks that a pause and a resume keep the focus, and get their own marks in the charts.
func TestPageBehindTLS(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, "pipeline: p\ngraph: in -> out\n"+
		"roles: {in: {tap: {generate: {rate: 20, size: 20}}, records: line}, out: {sink: discard}}\n", "n=in out")
	node, target := tc.nodes[0], &url.URL{Scheme: "https", Host: servertest.FreeAddr()}
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.SetXForwarded()
	}}
	proxy := httptest.NewTLSServer(http.StripPrefix("/ops/weir", forward))
	t.Cleanup(func() { proxy.CloseClientConnections(); proxy.Close() })
	forward.Transport = proxy.Client().Transport // The node gets the proxy's certificate, which this client trusts.
	key, err := x509.MarshalPKCS8PrivateKey(proxy.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	tc.writeFile("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	tc.writeFile("cert.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})))
	node.flags = []string{"--http", target.Host, "--http-cert", "cert.pem", "--http-key", "key.pem"}
	node.start()
	tc.awaitStatus("records", isDelivering)
	token := node.runWeir("token", "create", "test", "--can", "admin")

	for _, address := range []string{target.String(), proxy.URL + "/ops/weir/"} {
		page := openPage(t, address, trustCertificate(proxy.Certificate()))
		page.evaluate(`Promise.all([import("./page/events.js"), import("./page/time.js")]).then(([{ events }, { markOf }]) => {
			window.newestMark = () => events.value.map(markOf).find(Boolean);
			return "";
		})`)
		page.useToken(token)
		page.click(".role", "in")
		page.click("summary", "Records to out")
		page.waitForText("pre", "xxxxxxx")
		const button = "[aria-label='Pipeline p'] > header button"
		for _, step := range []struct{ mark, nextButton string }{{"pause", "Resume"}, {"resume", "Pause"}} {
			page.press(button)
			page.waitForText(button+":focus", step.nextButton)
			page.waitUntil(`newestMark() === "` + step.mark + `"`)
		}
	}
}
