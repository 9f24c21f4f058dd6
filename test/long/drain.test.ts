import { updateScenario } from '../e2e/drain-scenarios.ts'

updateScenario(10, Number(process.env['MESH_DRAIN_REQUESTS'] ?? 20_000))
