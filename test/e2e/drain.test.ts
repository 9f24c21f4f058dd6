import { plannedChangeScenarios, updateScenario } from './drain-scenarios.ts'

// `test/long/drain.test.ts` also has the scenarios that lose a process.
plannedChangeScenarios()
updateScenario(2, 1500)
