import { plannedChangeScenarios, updateScenario } from './drain-scenarios.ts'

plannedChangeScenarios()
updateScenario(1, 1000)
