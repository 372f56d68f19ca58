package webpage

import (
	"crypto/sha256"
	_ "embed" // for the script and the style
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/moby/sys/atomicwriter"
)

var (
	//go:embed page.css
	style string
	//go:embed elements.js
	elementsScript string
	//go:embed chart.js
	chartScript string
	//go:embed treemap.js
	treemapScript string
	//go:embed page.js
	pageScript string
)

// document lets the browser run only this script and this style, and connect only to the server.
const document = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; base-uri 'none'; form-action 'none'; img-src data:; connect-src 'self'; style-src '%s'; script-src '%s'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<link rel="icon" href="data:,">
<title>cleave</title>
<style>%s</style>
<body>
<noscript>This page needs JavaScript.</noscript>
<p id="alert" role="alert"></p>
<main></main>
<script type="application/json" id="data">%s</script>
<script>%s</script>
</html>
`

// HTML returns the page as one file.
func (p Page) HTML() ([]byte, error) {
	data, err := json.Marshal(p) // it escapes <, so no name ends the element
	if err != nil {
		return nil, fmt.Errorf("encode the page: %w", err)
	}
	script := "'use strict';\n" + elementsScript + chartScript + treemapScript + pageScript
	return fmt.Appendf(nil, document, hash(style), hash(script), style, data, script), nil
}

func hash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
}

// WriteFile replaces a file with the page. Only its owner may read it: it names files of pods.
func (p Page) WriteFile(path string) error {
	html, err := p.HTML()
	if err != nil {
		return err
	}
	if err := atomicwriter.WriteFile(path, html, 0o600); err != nil {
		return fmt.Errorf("write the page to %s: %w; name a regular file in a folder that has space", path, err)
	}
	return nil
}
