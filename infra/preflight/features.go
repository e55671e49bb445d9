package preflight

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"warren/topology"
)

// checkFeatures returns an *Error if Warren cannot operate a cluster with the image that next describes, or
// if the stack would lose a feature without its operator's consent. previous describes the deployed image.
func checkFeatures(c *topology.Cluster, next, previous topology.SelfTest) error {
	failure, isUnusable := errors.AsType[topology.FeatureFailure](next.Check(topology.FeatureDeployment))
	if isUnusable {
		if failure.RanOutOfTime {
			return outOfTimeError(c.Image, failure.Reason)
		}
		return &Error{[]string{fmt.Sprintf("the image %s has failed Warren's self-test. Warren needs an "+
			"internal function that is missing from its RabbitMQ %s, or behaves differently there (%s). Choose "+
			"another warren:image, or update Warren", c.Image, next.RabbitMQ, failure.Reason)}}
	}

	lost := next.Unaccepted(c.AcceptLostFeatures, previous)
	if len(lost) == 0 {
		return nil
	}
	var problems []string
	accepted := slices.Clone(c.AcceptLostFeatures)
	for _, failure := range lost {
		problems = append(problems, failure.Error())
		accepted = append(accepted, failure.Feature)
	}
	remedy := "Update Warren, or choose another warren:image"
	if next.RanOutOfTime() {
		remedy = "The machine may be too busy, so try again"
	}
	list, err := json.Marshal(accepted)
	if err != nil {
		return err
	}
	return &Error{append(problems, fmt.Sprintf("%s (RabbitMQ %s) is only deployed without these features if "+
		"you accept that, and an upgrade of RabbitMQ cannot be undone. %s. To accept the loss, add this to the "+
		"stack's settings: warren:acceptLostFeatures: %s",
		c.Image, next.RabbitMQ, remedy, list))}
}

// outOfTimeError reports a self-test that has not finished, which says nothing about the image.
func outOfTimeError(image, reason string) error {
	return &Error{[]string{fmt.Sprintf("Warren's self-test of the image %s ran out of time (%s). The machine "+
		"may be too busy, so try again", image, reason)}}
}
