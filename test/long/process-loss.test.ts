import { processLossScenarios } from '../e2e/drain-scenarios.ts'

processLossScenarios()
