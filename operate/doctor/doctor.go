// Package doctor is a troubleshooting guide as code. It looks at a running cluster and says what is wrong,
// what that means, and which commands fix it.
//
// Its commands are safe to paste: names are quoted for the shell, and a warning comes before any command that
// may lose something. If a node would leave its cluster or give up its data, the doctor shows what the
// planner decides, as `pulumi up` does.
package doctor

import (
	"slices"
	"strings"
)

// Diagnosis is one thing that is wrong.
type Diagnosis struct {
	// Name is the kind of the problem, such as "cookie-mismatch". All kinds of package health are diagnoses,
	// together with the ones named here.
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	// Found says what was seen, and where.
	Found string `json:"found"`
	// Means says what that does to the cluster and its clients, and where it comes from.
	Means string `json:"means"`
	// Fix are the commands that fix it, in order. Lines that start with "#" explain.
	Fix []string `json:"fix"`
	// Consequence is set if another diagnosis explains this one, which goes away with it.
	Consequence bool `json:"consequence"`
}

// Diagnoses that take more than the cluster's status.
const (
	// Inconsistent means that nodes disagree about who is a member of the cluster.
	Inconsistent = "inconsistent-membership"
	// LeftByFault means that a fault was injected and never healed.
	LeftByFault = "left-by-fault"
)

// Diagnose says what is wrong, causes before their consequences.
func Diagnose(e Examination) []Diagnosis {
	c := newConsultation(e)
	var diagnoses []Diagnosis
	if len(e.Leftovers) > 0 {
		diagnoses = append(diagnoses, leftByFault(e))
	}
	problems := e.Status.Problems()
	diagnoses = append(diagnoses, c.inconsistent(problems)...)
	kinds := map[Kind]bool{}
	for _, problem := range problems {
		kinds[problem.Kind] = true
	}
	for _, problem := range problems {
		if problem.Kind == MembershipDiffers {
			continue // said in one piece by inconsistent
		}
		explain, known := explanations[problem.Kind]
		if !known {
			explain = unexplained
		}
		means, fix := explain(c, problem)
		fix = e.onHosts(fix)
		diagnoses = append(diagnoses, Diagnosis{
			Name: string(problem.Kind), Severity: problem.Severity, Found: problem.String(), Means: means, Fix: fix,
			Consequence: c.explained(kinds, problem),
		})
	}
	slices.SortStableFunc(diagnoses, func(a, b Diagnosis) int { return rank(a) - rank(b) })
	return diagnoses
}

// rank sorts causes before consequences, and failures before warnings.
func rank(d Diagnosis) int {
	switch {
	case d.Consequence:
		return 2
	case d.Severity == Warning:
		return 1
	default:
		return 0
	}
}

// explained tells whether a problem follows from another one.
func (c *consultation) explained(found map[Kind]bool, problem Problem) bool {
	leftovers := len(c.Leftovers) > 0
	has := func(kinds ...Kind) bool {
		return slices.ContainsFunc(kinds, func(k Kind) bool { return found[k] })
	}
	nodeGone := has(NodeMissing, NodeDown, NodePaused, NodeBooting,
		AppStopped, NodeWithoutQueues,
		NodeDrained, CookieMismatch, Partition, MembershipDiffers)
	switch problem.Kind {
	case ReplicaOffline, QueueNoLeader, QueueDown, ServerWronglyUp:
		return nodeGone
	case NothingConfirmed:
		return has(QueueNoLeader, ElectionsRepeat, MemoryAlarm, DiskAlarm)
	case ManagementSilent: // it is asked over TLS
		return nodeGone || has(CertificateRefused)
	case LoadBalancerDown:
		return c.runsWithRefusedCertificate(problem.Subject)
	case QueuesUnknown:
		return nodeGone || has(ManagementRefuses, CertificateRefused)
	case Partition:
		return has(CookieMismatch, MembershipDiffers) || leftovers
	case SeriesDiffers:
		return has(VersionMismatch)
	case ServerDown, NodePaused, HelperDown:
		return leftovers
	default:
		return false
	}
}

// runsWithRefusedCertificate tells whether a load balancer runs, and can't be asked because of its
// certificate.
func (c *consultation) runsWithRefusedCertificate(container string) bool {
	runs := slices.ContainsFunc(c.Status.LoadBalancers, func(b LoadBalancerStatus) bool {
		return b.Container == container && b.State == "running"
	})
	return runs && slices.ContainsFunc(c.Status.Certificates, func(s CertificateStatus) bool {
		return s.Subject == container && s.Refused != ""
	})
}

func leftByFault(e Examination) Diagnosis {
	return Diagnosis{
		Name: LeftByFault, Severity: Failure,
		Found: strings.Join(e.Leftovers, "; "),
		Means: "`warren verify` broke something on purpose and was killed before it could repair it. If a run is " +
			"in progress, ignore this.",
		Fix: []string{shell("warren", "doctor", "--heal", "--stack", e.Stack)},
	}
}
