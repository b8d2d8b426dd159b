<?xml version="1.0" encoding="UTF-8"?>
<testsuites>
  <testsuite name="rivermark chaos" tests="{{ cases.len() }}" failures="{{ self.count("failure") }}" errors="{{ self.count("error") }}" skipped="{{ self.count("skipped") }}" time="{{ seconds }}">
    {%- for case in cases %}
    <testcase classname="{{ case.class }}" name="{{ case.name }}">
      {%- if !case.outcome.is_empty() -%}
      <{{ case.outcome }} message="{{ case.message }}">{{ case.details }}</{{ case.outcome }}>
      {%- endif -%}
    </testcase>
    {%- endfor %}
    <system-out>{{ output }}</system-out>
  </testsuite>
</testsuites>
