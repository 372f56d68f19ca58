package lease

import (
	"fmt"
	"net/http"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/internal/lib/bounded"
)

// maxAnswer bounds an answer: the nodes of the largest clusters have less.
const maxAnswer = 256 << 20

// REST returns a client for requests in JSON to absolute paths of the API server. It decodes only
// errors.
func REST(cfg *rest.Config) (rest.Interface, error) {
	scheme := apiruntime.NewScheme()
	metav1.AddToGroupVersion(scheme, schema.GroupVersion{Version: "v1"})
	cfg = rest.CopyConfig(cfg)
	cfg.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	cfg.ContentType, cfg.WarningHandler = apiruntime.ContentTypeJSON, rest.NoWarnings{}
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return bounded.Transport{Next: next, Bytes: maxAnswer} })
	api, err := rest.UnversionedRESTClientFor(cfg)
	if err != nil {
		return nil, fmt.Errorf("create a client for the API server: %w", err)
	}
	return api, nil
}
