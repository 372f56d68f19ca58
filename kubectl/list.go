package kubectl

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// listing names objects of one namespace, or without one of all. The selectors may be empty.
type listing struct{ api, resource, namespace, labels, fields string }

const coreAPI, appsAPI, batchAPI = "api/v1", "apis/apps/v1", "apis/batch/v1"

// forEach lists objects page by page. A missing right is [errMayNot].
func forEach[T any](ctx context.Context, c *Cluster, l listing, do func(*T)) error {
	where := "all namespaces"
	if l.namespace != "" {
		where = "namespace " + l.namespace
	}
	for next := ""; ; {
		var list struct {
			Metadata metav1.ListMeta
			Items    []T
		}
		r := c.api.Get().Prefix(l.api).NamespaceIfScoped(l.namespace, l.namespace != "").Resource(l.resource)
		switch err := get(ctx, r.Param("labelSelector", l.labels).Param("fieldSelector", l.fields).Param("limit", "500").Param("continue", next), &list); {
		case forbidden(err):
			return fmt.Errorf("%w list %s in %s: name one of your namespaces with -n", errMayNot, l.resource, where)
		case err != nil:
			return fmt.Errorf("list the %s in %s: %w", l.resource, where, err)
		}
		for i := range list.Items {
			do(&list.Items[i])
		}
		if next = list.Metadata.Continue; next == "" {
			return nil
		}
	}
}

// collect appends objects to a list, without their managed fields, which are half of their size.
func collect[T any](ctx context.Context, c *Cluster, l listing, into *[]T) error {
	return forEach(ctx, c, l, func(item *T) {
		if object, ok := any(item).(metav1.Object); ok {
			object.SetManagedFields(nil)
		}
		*into = append(*into, *item)
	})
}
