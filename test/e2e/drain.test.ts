import { updateScenario } from './drain-scenarios.ts'

// `test/long/drain.test.ts` has the other scenarios.
updateScenario(2, 1500)
