package view

import "github.com/cleave-cri/cleave/internal/node/ranking"

// KubeletRanking shows the order in which the kubelet would evict pods.
type KubeletRanking ranking.Kubelet

// Next are the first pods on each filesystem.
func (k KubeletRanking) Next() []NextPods { return nextPods(k.Records) }

// Explain gives the reasons of the ranking.
func (k KubeletRanking) Explain(r ExplainRequest) (Explained, error) {
	e, err := explained(k.Records, k.Left, r.Pod)
	e.ReportsOnly, e.ByKubelet = true, true
	return e, err
}
