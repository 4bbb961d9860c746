"""Creates the parts of the agent and connects them. Start reading at `agent.build_agent`."""
