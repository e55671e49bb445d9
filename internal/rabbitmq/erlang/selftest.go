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
		{persistModule(), []topology.Feature{topology.FeatureDeployment}},
		{Loss("", nil).module, []topology.Feature{topology.FeatureDeployment}},
		{Lock("", nil).module, []topology.Feature{topology.FeatureDeployment}},
		{Plugins("", nil).module, []topology.Feature{topology.FeaturePluginCheck}},
		{Definitions("", nil).module, []topology.Feature{topology.FeatureDefinitionsCheck}},
		{Transfer("", nil).module, []topology.Feature{topology.FeatureMessages, topology.FeatureBackup}},
		{resident[topology.ModuleNodePulse], []topology.Feature{topology.FeaturePulse, topology.FeatureRepairs}},
		{resident[topology.ModuleReplicaGuard], []topology.Feature{topology.FeatureRepairs}},
		{resident[topology.ModuleNodeRepair], []topology.Feature{topology.FeatureRepairs}},
		{resident[topology.ModulePromptElection], []topology.Feature{topology.FeaturePromptElection}},
		{resident[topology.ModulePeerAddresses], []topology.Feature{topology.FeaturePeerAddresses}},
		{resident[topology.ModuleQuickShutdown], []topology.Feature{topology.FeatureQuickShutdown}},
		{processModule(), []topology.Feature{topology.FeatureChannelReserve, topology.FeatureConsumeGuard}},
		{resident[topology.ModuleChannelReserve], []topology.Feature{topology.FeatureChannelReserve}},
		{resident[topology.ModuleBurstGuard], []topology.Feature{topology.FeatureBurstGuard}},
		{resident[topology.ModuleTransitGuard], []topology.Feature{topology.FeatureTransitGuard}},
		{resident[topology.ModuleConsumeGuard], []topology.Feature{topology.FeatureConsumeGuard}},
		{resident[topology.ModuleDefaultLimit], []topology.Feature{topology.FeatureDefaultLimit}},
		{resident[topology.ModuleLetterTracker], []topology.Feature{topology.FeatureLetterTracker}},
		{resident[topology.ModuleTempQueues], []topology.Feature{topology.FeatureTempQueues}},
		{Fault("", nil).module, []topology.Feature{topology.FeatureFaults}},
		{BootSandbox().module, []topology.Feature{topology.FeatureBackup}},
		{Replicas("", nil).module, []topology.Feature{topology.FeatureBackup}},
	}
}

// Version identifies the Erlang code of this build. The result of a self-test is valid for that version only.
func Version() string {
	hash := crc32.NewIEEE()
	fmt.Fprint(hash, module{source: loader}.checksum(), module{source: selfTestSource}.checksum(),
		redirectModule().checksum())
	for _, m := range testedModules() {
		fmt.Fprint(hash, m.checksum())
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// SelfTest tests the modules on an empty node that is booting or has booted, as described in
// warren_self_test.erl. The node is unusable afterwards. The backup modules are only tested if the series
// supports backups.
//
// A failing module does not cause an error. Instead, the result lists the features that depend on it.
func SelfTest(ctx context.Context, evaluate Evaluator, series topology.Series) (topology.SelfTest, error) {
	tested := slices.DeleteFunc(testedModules(), func(m testedModule) bool {
		// A module counts as a backup module only if backup is its first feature. The module of Transfer, which
		// also moves messages outside backups, is therefore always tested.
		return m.features[0] == topology.FeatureBackup && !series.HasBackups()
	})
	call := Call{module: module{"warren_self_test", selfTestSource}, function: "run"}
	call.dependencies = []module{redirectModule()}
	var names []string
	for _, m := range tested {
		call.dependencies = append(call.dependencies, m.module)
		names = append(names, m.name)
	}
	call.argument = names

	var answer struct {
		RabbitMQ string
		OTP      int
		// Failures maps the name of each module that failed to the reason.
		Failures     map[string]string
		Milliseconds int
	}
	if err := call.Run(ctx, evaluate, &answer); err != nil {
		return topology.SelfTest{}, err
	}
	result := topology.SelfTest{
		ModulesVersion: Version(), RabbitMQ: answer.RabbitMQ, OTP: answer.OTP, Milliseconds: answer.Milliseconds,
	}
	for _, m := range tested {
		reason, failed := answer.Failures[m.name]
		if !failed {
			continue
		}
		for _, feature := range m.features {
			result.Fail(feature, reason)
		}
	}
	return result, nil
}
