import { updateScenario } from '../e2e/drain-scenarios.ts'

updateScenario(4, Number(process.env['MESH_DRAIN_REQUESTS'] ?? 6000))
