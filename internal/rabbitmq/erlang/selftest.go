package erlang

import (
	"context"
	_ "embed"
	"fmt"
	"hash/crc32"
	"slices"

	"warren/topology"
)

//go:embed warren_self_test.erl
var selfTestSource string

// testedModule is an Erlang module together with the features of Warren that depend on it. modules.go
// describes what each module does.
type testedModule struct {
	module
	features []topology.Feature
}

// testedModules returns the modules in the order in which they are tested. The modules of BootSandbox and
// Replicas must come last, because their tests modify RabbitMQ's own modules and stop RabbitMQ.
func testedModules() []testedModule {
	resident := residentModules()
	return []testedModule{
		// Functions such as Node return a Call. Only the call's module is needed here, so the function name and
		// the argument are left empty.
		{budgetModule(), []topology.Feature{topology.FeatureDeployment}},
		{Doctor("", nil).module, []topology.Feature{topology.FeatureInspection}},
		{Node("", nil).module, []topology.Feature{topology.FeatureDeployment}},
		{parameterModule(), []topology.Feature{topology.FeatureDeployment}},
		{persistModule(), []topology.Feature{topology.FeatureBusyQueues}},
		{Loss("", nil).module, []topology.Feature{topology.FeatureLossCheck}},
		{Lock("", nil).module, []topology.Feature{topology.FeatureDeployment}},
		{Plugins("", nil).module, []topology.Feature{topology.FeaturePluginCheck}},
		{Definitions("", nil).module, []topology.Feature{topology.FeatureDefinitionsCheck}},
		{Transfer("", nil).module, []topology.Feature{topology.FeatureMessages, topology.FeatureBackup}},
		{resident[topology.ModuleNodePulse], []topology.Feature{topology.FeaturePulse}},
		{resident[topology.ModuleReplicaGuard], []topology.Feature{topology.FeatureReplicaGuard}},
		{resident[topology.ModuleNodeRepair], []topology.Feature{topology.FeatureRepairs}},
		{resident[topology.ModulePromptElection], []topology.Feature{topology.FeaturePromptElection}},
		{resident[topology.ModulePeerAddresses], []topology.Feature{topology.FeaturePeerAddresses}},
		{resident[topology.ModuleQuickShutdown], []topology.Feature{topology.FeatureQuickShutdown}},
		{processModule(), []topology.Feature{topology.FeatureChannelReserve, topology.FeatureConsumeGuard}},
		{resident[topology.ModuleChannelReserve], []topology.Feature{topology.FeatureChannelReserve}},
		{resident[topology.ModuleBurstGuard], []topology.Feature{topology.FeatureBurstGuard}},
		{resident[topology.ModuleConsumeGuard], []topology.Feature{topology.FeatureConsumeGuard}},
		{resident[topology.ModuleDefaultLimit], []topology.Feature{topology.FeatureDefaultLimit}},
		{resident[topology.ModuleLetterTracker], []topology.Feature{topology.FeatureLetterTracker}},
		{resident[topology.ModuleTempQueues], []topology.Feature{topology.FeatureTempQueues}},
		{Fault("", nil).module, []topology.Feature{topology.FeatureFaults}},
		{Replicas("", nil).module, []topology.Feature{topology.FeatureBackup}},
	}
}

// untestedModules returns the modules that the tests of other modules exercise.
func untestedModules() []module {
	return []module{redirectModule(), recordModule(), BootSandbox().module}
}

// Version identifies the Erlang code of this build. The result of a self-test is valid for that version only.
func Version() string {
	hash := crc32.NewIEEE()
	fmt.Fprint(hash, module{source: loader}.checksum(), module{source: selfTestSource}.checksum())
	for _, m := range allModules() {
		fmt.Fprint(hash, m.checksum())
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

func allModules() []module {
	modules := untestedModules()
	for _, m := range testedModules() {
		modules = append(modules, m.module)
	}
	return modules
}

// NewNode starts to boot an empty node, calls test with an evaluator for it, and then removes the node.
type NewNode func(ctx context.Context, test func(context.Context, Evaluator) error) error

// verdict is the result of a module's test.
type verdict struct {
	// Outcome is "passed", "failed", "timeout", or "unusable" if the module does not compile or calls a function
	// that is missing.
	Outcome string
	Reason  string
}

// SelfTest tests the modules, as described in warren_self_test.erl. The backup module is only tested if the
// series supports backups.
//
// A failing module does not cause an error. Instead, the result lists the features that depend on it. A test
// that fails can leave its node in any state, so the remaining tests get a new node. The failed test is the
// first to run there, and only counts as failed if it fails again. Neither another test nor a moment of
// overload can therefore cost a feature.
func SelfTest(ctx context.Context, newNode NewNode, series topology.Series) (topology.SelfTest, error) {
	pending := slices.DeleteFunc(testedModules(), func(m testedModule) bool {
		// The module of Transfer also moves messages outside backups, and is therefore always tested.
		return m.features[0] == topology.FeatureBackup && !series.HasBackups()
	})
	result := topology.SelfTest{ModulesVersion: Version()}
	suspect := ""
	for len(pending) > 0 {
		var answer struct {
			RabbitMQ     string
			OTP          int
			Verdicts     []verdict
			Milliseconds int
		}
		err := newNode(ctx, func(ctx context.Context, evaluate Evaluator) error {
			return selfTestCall(pending).Run(ctx, evaluate, &answer)
		})
		if err != nil {
			return topology.SelfTest{}, err
		}
		result.RabbitMQ, result.OTP = answer.RabbitMQ, answer.OTP
		result.Milliseconds += answer.Milliseconds

		for _, v := range answer.Verdicts {
			m := pending[0]
			if v.Outcome != "passed" && v.Outcome != "unusable" && m.name != suspect {
				suspect = m.name
				break
			}
			pending = pending[1:]
			for _, feature := range m.features {
				if v.Outcome != "passed" {
					result.Fail(topology.FeatureFailure{
						Feature: feature, Reason: v.Reason, RanOutOfTime: v.Outcome == "timeout",
					})
				}
			}
		}
	}
	return result, nil
}

// selfTestCall returns the call that tests the given modules. It loads all modules, because they call each
// other.
func selfTestCall(tested []testedModule) Call {
	var names []string
	for _, m := range tested {
		names = append(names, m.name)
	}
	return Call{
		module: module{"warren_self_test", selfTestSource}, function: "run", argument: names,
		dependencies: allModules(),
	}
}
