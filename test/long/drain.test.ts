import { plannedChangeScenarios, updateScenario } from '../e2e/drain-scenarios.ts'

plannedChangeScenarios()
updateScenario(10, Number(process.env['MESH_DRAIN_REQUESTS'] ?? 20_000))
