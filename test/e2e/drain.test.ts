import { plannedChangeScenarios, updateScenario } from './drain-scenarios.ts'

// `test/long/process-loss.test.ts` has the scenarios that lose a process.
plannedChangeScenarios()
updateScenario(2, 1500)
