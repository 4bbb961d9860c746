name: Build images
description: Restore the image cache, build the missing images, and save the cache. Sets FAIRLEAD_CACHE for later steps.

runs:
  using: composite
  steps:
    - name: Free disk space for the images and labs
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift
        echo "FAIRLEAD_CACHE=$RUNNER_TEMP/fairlead" >> "$GITHUB_ENV"

    # The builder has its own key for each image, so an outdated cache only costs the images that changed.
    - id: cache
      uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: |
          ${{ runner.temp }}/fairlead/*
          !${{ runner.temp }}/fairlead/go-build
          !${{ runner.temp }}/fairlead/go-modules
        key: images-${{ runner.arch }}-${{ hashFiles('deploy/images/**', 'constraints.txt') }}
        restore-keys: images-${{ runner.arch }}-

    - name: Build the missing images
      shell: bash
      run: |
        make .venv/ready
        sudo --preserve-env=FAIRLEAD_CACHE make images
        sudo chown -R "$(id -u):$(id -g)" "$FAIRLEAD_CACHE"

    - if: steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: |
          ${{ runner.temp }}/fairlead/*
          !${{ runner.temp }}/fairlead/go-build
          !${{ runner.temp }}/fairlead/go-modules
        key: ${{ steps.cache.outputs.cache-primary-key }}
