import { plannedChangeScenarios, updateScenario } from './drain-scenarios.ts'

plannedChangeScenarios()
updateScenario(3, 2000)
