package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/inspect"
)

// chartFile is the configuration in the chart's pod.
const chartFile = "/config/config.yaml"

// withChartPod is the configuration for a command that is run on the node: that of the chart's pod, if the daemon runs there.
func withChartPod(ofNode config.Config) (config.Config, error) {
	pod := inspect.FindChartPod()
	if pod.Socket == "" {
		return ofNode, nil
	}
	text, err := os.ReadFile(pod.Root + chartFile)
	if err != nil {
		return config.Config{}, fmt.Errorf("read the configuration of cleave's pod, which says what to keep: %w; use `kubectl cleave prune`, or --config", err)
	}
	return withChart(text, ofNode)
}

// keepingAsChartPod adds the images that the chart's pod keeps, so that a command counts no more as garbage than prune deletes.
func keepingAsChartPod(ofNode config.Config) (config.Config, error) {
	if cfg, err := withChartPod(ofNode); err == nil { // otherwise prune refuses, and says why
		ofNode.Images.Keep = cfg.Images.Keep
	}
	return ofNode, nil
}

// askingChartPod is [withChartPod] for a command that changes nothing, and so may go on with the node's configuration.
func askingChartPod(ofNode config.Config) (config.Config, error) {
	if cfg, err := withChartPod(ofNode); err == nil {
		return cfg, nil
	}
	return ofNode, nil
}

// controllingChartPod gives a command the control socket of the chart's pod, if the daemon runs there. That daemon does not
// read the node's state directory.
func controllingChartPod(ofNode config.Config) (config.Config, error) {
	if pod := inspect.FindChartPod(); pod.Socket != "" {
		ofNode.Control.Endpoint = config.Endpoint(pod.Socket)
	}
	return ofNode, nil
}

// withChart is [chartConfig] with the control socket of the chart's pod, so that a prune appears in its timeline.
func withChart(sent []byte, ofNode config.Config) (config.Config, error) {
	pod := inspect.FindChartPod()
	cfg, err := chartConfig(sent, ofNode, pod.Runs)
	if pod.Socket != "" {
		cfg.Control.Endpoint = config.Endpoint(pod.Socket)
	}
	return cfg, err
}

// chartConfig is the chart's configuration if it is known, and else the node's. What either keeps is kept.
func chartConfig(sent []byte, ofNode config.Config, chartRuns bool) (config.Config, error) {
	switch {
	case len(sent) > 0:
		cfg, err := config.Parse("the chart's config.yaml", sent)
		cfg.Images.Keep = append(cfg.Images.Keep, ofNode.Images.Keep...)
		return cfg, err
	case chartRuns:
		return config.Config{}, errors.New("cleave's chart runs on this node, but its configuration, which says what to keep, was not found: name its namespace with --cleave-namespace, where you need the right to list pods")
	}
	return ofNode, nil
}

// historyDir is the state directory whose history a question is about: that of the chart's pod if the daemon runs there, and no
// flag names another.
func (s *settings) historyDir(cfg config.Config) string {
	pod := inspect.FindChartPod()
	if pod.Socket == "" || s.flags.Changed("state-dir") {
		return cfg.StateDir
	}
	return pod.Root + config.Default().StateDir
}
