package live

import (
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// access says which requests are answered. Both fields are empty on a unix socket.
type access struct {
	// address is the host and port that is accepted besides localhost.
	address string
	token   string
}

// refusal says why a request is not answered; empty if it is. A site that points its own name at
// this address sends that name as the host (DNS rebinding).
func (a access) refusal(r *http.Request) string {
	given := a.address != "" && (strings.EqualFold(r.Host, a.address) || strings.EqualFold(r.Host+":80", a.address))
	if !given && !strings.EqualFold((&url.URL{Host: r.Host}).Hostname(), "localhost") {
		return "this host name is not accepted: use localhost, or the link that `cleave view` printed"
	}
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	link := r.URL.Path == "/" && r.Header.Get("Sec-Fetch-Dest") == "document" // the linking site can't read it
	if origin != "" && origin != "http://"+r.Host || (site == "cross-site" || site == "same-site") && !link {
		return "requests from other sites are not accepted: open the page itself"
	}
	// A cookie would go to all ports of the host, so the page sends the token with each request.
	if a.token != "" && subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("token")), []byte(a.token)) != 1 {
		return "the token is missing or wrong: use the link that `cleave view` printed"
	}
	return ""
}

func (n *Node) handler(a access) http.Handler {
	mux := http.NewServeMux()
	page := func(contentType string, encode func(webpage.Page) ([]byte, error)) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			period, err := periodOf(r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
			past := n.evictions.get(r.Context(), period, evictionsWait, n.readEvictions)
			p, err := n.page(r.Context(), period, past, nil)
			p.RefreshSeconds = refresh.Seconds()
			send(w, contentType, encode, p, err)
		}
	}
	mux.Handle("GET /{$}", page("text/html; charset=utf-8", webpage.Page.HTML))
	mux.Handle("GET /data", page("application/json", func(p webpage.Page) ([]byte, error) { return json.Marshal(p) }))
	mux.HandleFunc("GET /folders", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		t, err := n.folders(r.Context(), view.FoldersRequest{Device: q.Get("device"), Holder: q.Get("holder"), Part: q.Get("part"), ByInodes: q.Get("unit") == "inodes"})
		send(w, "application/json", json.Marshal, any(t), err)
	})
	n.reports(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Cache-Control", "no-store")
		h.Set("Content-Security-Policy", "frame-ancestors 'none'") // the document has the rest
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("X-Content-Type-Options", "nosniff")
		if why := a.refusal(r); why != "" {
			http.Error(w, why, http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func periodOf(r *http.Request) (time.Duration, error) {
	text := r.URL.Query().Get("since")
	if text == "" {
		return defaultPeriod, nil
	}
	period, err := time.ParseDuration(text)
	if err != nil || period <= 0 || period > archive.Kept {
		return 0, fmt.Errorf("since=%q: give a period up to %s", text, archive.Kept)
	}
	return period, nil
}

func asItIs(body []byte) ([]byte, error) { return body, nil }

func send[T any](w http.ResponseWriter, contentType string, encode func(T) ([]byte, error), value T, err error) {
	var body []byte
	if err == nil {
		body, err = encode(value)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", contentType)
	_, _ = w.Write(body) //nolint:errcheck // the browser is gone
}
