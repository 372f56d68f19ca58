// Package browser drives a headless Chromium for tests of the page, by the DevTools protocol on two
// pipes. Only tests may import it.
package browser

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/wait"
)

// patience limits each answer and each wait.
const patience = 2 * time.Minute

// Tab is the one tab of a private Chromium. A script error, a violation of the page's security
// policy and a dialog fail the test.
type Tab struct {
	// Requested are the URLs that it has requested.
	Requested []string

	t        testing.TB
	to, from *os.File
	answers  *bufio.Reader
	id       int
	session  string
}

type object = map[string]any

// Start starts Chromium, which ends with the test. It can resolve no name but localhost.
func Start(t testing.TB) *Tab {
	t.Helper()
	need.Tools(t, "chromium")
	run, b := need.Lab(t), &Tab{t: t}
	args := []string{
		"--headless", "--remote-debugging-pipe", "--user-data-dir=" + filepath.Join(run.Dir(), "profile"), "--hide-scrollbars",
		"--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	in, to, err := os.Pipe()
	b.must(err)
	from, out, err := os.Pipe()
	b.must(err)
	b.to, b.from, b.answers = to, from, bufio.NewReader(from)
	cmd := exec.CommandContext(t.Context(), "chromium", args...)
	cmd.Env = append(append(os.Environ(), run.Env()...), "HOME="+run.Dir())
	cmd.ExtraFiles, cmd.Cancel, cmd.WaitDelay = []*os.File{in, out}, to.Close, 10*time.Second
	b.must(errors.Join(cmd.Start(), in.Close(), out.Close()))
	t.Cleanup(func() { _ = errors.Join(cmd.Wait(), from.Close()) }) //nolint:errcheck // it was told to end
	var ids struct{ TargetID, SessionID string }
	b.call("Target.createTarget", object{"url": "about:blank"}, &ids)
	b.call("Target.attachToTarget", object{"targetId": ids.TargetID, "flatten": true}, &ids)
	b.session = ids.SessionID
	for _, domain := range []string{"Page", "Runtime", "Log", "Network"} {
		b.call(domain+".enable", object{}, nil)
	}
	b.Screen(1440, "light")
	return b
}

func (b *Tab) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatalf("drive Chromium: %v", err)
	}
}

func (b *Tab) call(method string, params object, result any) {
	b.t.Helper()
	b.id++
	request := object{"id": b.id, "method": method, "params": params}
	if b.session != "" {
		request["sessionId"] = b.session
	}
	text, err := json.Marshal(request)
	b.must(err)
	_, err = b.to.Write(append(text, 0))
	b.must(errors.Join(err, b.from.SetReadDeadline(time.Now().Add(patience))))
	for {
		text, err := b.answers.ReadBytes(0)
		b.must(err)
		var m struct {
			ID            int
			Method        string
			Result, Error json.RawMessage
			Params        struct{ Request, Entry struct{ URL, Source string } }
		}
		b.must(json.Unmarshal(text[:len(text)-1], &m))
		switch {
		case m.Error != nil, m.Method == "Runtime.exceptionThrown", m.Method == "Page.javascriptDialogOpening", m.Params.Entry.Source == "security":
			b.t.Fatalf("during %s: %s", method, text)
		case m.Method == "Network.requestWillBeSent":
			b.Requested = append(b.Requested, m.Params.Request.URL)
		case m.ID == b.id:
			if result != nil {
				b.must(json.Unmarshal(m.Result, result))
			}
			return
		}
	}
}

// Open loads a page.
func (b *Tab) Open(url string) {
	b.t.Helper()
	b.call("Page.navigate", object{"url": url}, nil)
	b.Until(fmt.Sprintf("location.href === %q && document.readyState === 'complete'", url))
}

// Eval returns the value of a JavaScript expression.
func Eval[T any](b *Tab, expression string) T {
	b.t.Helper()
	var answer struct {
		Result           struct{ Value T }
		ExceptionDetails json.RawMessage
	}
	b.call("Runtime.evaluate", object{"expression": expression, "returnByValue": true, "awaitPromise": true}, &answer)
	if answer.ExceptionDetails != nil {
		b.t.Fatalf("%s: %s", expression, answer.ExceptionDetails)
	}
	return answer.Result.Value
}

// Until waits until an expression is true.
func (b *Tab) Until(expression string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), patience)
	defer cancel()
	wait.Eventually(ctx, b.t, expression, func() error {
		if Eval[bool](b, "!!("+expression+")") {
			return nil
		}
		return errors.New("the page shows:\n" + Eval[string](b, "document.body?.innerText"))
	})
}

// find is an expression for the first element of a selector that shows a text.
func find(selector, text string) string {
	return fmt.Sprintf(`[...document.querySelectorAll(%q)].find(e => e.innerText.replace(/\s+/g, ' ').includes(%q))`, selector, text)
}

// Shows waits until an element of a selector shows a text. White space counts as one blank.
func (b *Tab) Shows(selector, text string) {
	b.t.Helper()
	b.Until(find(selector, text))
}

// Click waits as Shows does, and clicks the element with the mouse.
func (b *Tab) Click(selector, text string) {
	b.t.Helper()
	b.Shows(selector, text)
	box := Eval[struct{ X, Y, Width, Height float64 }](b, "(e => (e.scrollIntoView({block: 'nearest'}), e.getBoundingClientRect().toJSON()))("+find(selector, text)+")")
	for _, kind := range []string{"mousePressed", "mouseReleased"} {
		b.call("Input.dispatchMouseEvent", object{"type": kind, "x": box.X + box.Width/2, "y": box.Y + box.Height/2, "button": "left", "clickCount": 1}, nil)
	}
}

// Press presses a key, such as Tab, Enter, Escape or Home.
func (b *Tab) Press(key string) {
	b.t.Helper()
	down := object{"type": "keyDown", "key": key, "windowsVirtualKeyCode": map[string]int{"Tab": 9, "Enter": 13}[key]}
	if key == "Enter" {
		down["text"] = "\r"
	}
	b.call("Input.dispatchKeyEvent", down, nil)
	b.call("Input.dispatchKeyEvent", object{"type": "keyUp", "key": key}, nil)
}

// TabTo presses Tab until the element that Shows waits for has the focus.
func (b *Tab) TabTo(selector, text string) {
	b.t.Helper()
	b.Shows(selector, text)
	for range 100 {
		if b.Press("Tab"); Eval[bool](b, "document.activeElement === "+find(selector, text)) {
			return
		}
	}
	b.t.Fatalf("the keyboard does not reach %s with %q", selector, text)
}

// Screen sets the width in pixels and the theme, light or dark.
func (b *Tab) Screen(width int, theme string) {
	b.t.Helper()
	b.call("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
	b.call("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": theme}}}, nil)
}

// Screenshot writes the whole page to a PNG file.
func (b *Tab) Screenshot(file string) {
	b.t.Helper()
	clip := Eval[object](b, "({x: 0, y: 0, scale: 1, width: innerWidth, height: document.body.scrollHeight})")
	var shot struct{ Data []byte }
	b.call("Page.captureScreenshot", object{"captureBeyondViewport": true, "clip": clip}, &shot)
	b.must(os.WriteFile(file, shot.Data, 0o644))
}
